//! Inspects and modifies a server's state. These calls block, and use a direct connection that bypasses any proxy.

use crate::server::{RESPONSE_TIMEOUT, RedisServer};
use crate::wait::DEADLINE;
use redis::{Client, Cmd, Connection, FromRedisValue, InfoDict, RedisResult};
use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

impl RedisServer {
    /// Sends a command and returns the response.
    ///
    /// # Errors
    /// If the server rejects the command, is down, or does not respond within two seconds.
    pub fn try_command<T: FromRedisValue>(&self, words: &[&str]) -> RedisResult<T> {
        self.command_within(RESPONSE_TIMEOUT, words)
    }

    fn command_within<T: FromRedisValue>(&self, limit: Duration, words: &[&str]) -> RedisResult<T> {
        self.with_connection(limit, |connection| Cmd::new().arg(words).query(connection))
    }

    fn with_connection<T>(
        &self,
        limit: Duration,
        request: impl FnOnce(&mut Connection) -> RedisResult<T>,
    ) -> RedisResult<T> {
        let mut slot = self
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        // Take the connection, and put it back only once the server has responded. Otherwise, the next command could
        // read this command's response.
        let mut connection = match slot.take() {
            Some(connection) => connection,
            None => Client::open(self.admin_url())?.get_connection_with_timeout(limit)?,
        };
        connection.set_read_timeout(Some(limit))?;
        connection.set_write_timeout(Some(limit))?;
        let answer = request(&mut connection);
        let answered = answer
            .as_ref()
            .map_or_else(|error| error.code().is_some(), |_| true);
        if answered {
            *slot = Some(connection);
        }
        answer
    }

    /// Like [`Self::try_command`], for a command that must succeed. It waits longer, because the machine may be busy.
    #[track_caller]
    pub fn command<T: FromRedisValue>(&self, words: &[&str]) -> T {
        self.command_within(DEADLINE, words)
            .unwrap_or_else(|error| panic!("{}: {}: {error}", self.name(), words.join(" ")))
    }

    /// Runs commands that must succeed in one transaction, so that no other client can act between them.
    #[track_caller]
    pub fn atomically(&self, commands: &[&[&str]]) {
        let mut transaction = redis::pipe();
        transaction.atomic();
        for words in commands {
            transaction.add_command(Cmd::new()).arg(words);
        }

        self.with_connection(DEADLINE, |connection| transaction.exec(connection))
            .unwrap_or_else(|error| panic!("{}: {commands:?}: {error}", self.name()));
    }

    /// The keys that match a glob pattern, sorted.
    #[track_caller]
    pub fn keys(&self, pattern: &str) -> Vec<String> {
        let mut keys: Vec<String> = self.command(&["KEYS", pattern]);
        keys.sort();
        keys
    }

    /// The value of a string key.
    #[track_caller]
    pub fn get(&self, key: &str) -> Option<String> {
        self.command(&["GET", key])
    }

    /// The milliseconds until the key expires. It is -1 if the key never expires, and -2 if there is no key.
    #[track_caller]
    pub fn pttl(&self, key: &str) -> i64 {
        self.command(&["PTTL", key])
    }

    /// Whether the key exists.
    #[track_caller]
    pub fn exists(&self, key: &str) -> bool {
        self.command(&["EXISTS", key])
    }

    /// How often each command was called. Names are in lower case, and subcommands look like `client|setinfo`.
    ///
    /// The numbers include the test harness's own commands, such as `keys`, `get`, `pttl`, `info` and `ping`.
    #[track_caller]
    pub fn command_stats(&self) -> BTreeMap<String, u64> {
        let info: String = self.command(&["INFO", "commandstats"]);
        info.lines().filter_map(parse_call_count).collect()
    }

    /// The errors that the server returned, as `INFO errorstats` lists them.
    #[track_caller]
    pub fn errors(&self) -> String {
        self.command(&["INFO", "errorstats"])
    }

    /// Resets the numbers of [`Self::command_stats`] to zero.
    #[track_caller]
    pub fn reset_command_stats(&self) {
        self.command::<()>(&["CONFIG", "RESETSTAT"]);
    }

    /// The value of a setting.
    #[track_caller]
    pub fn config(&self, name: &str) -> String {
        let mut found: BTreeMap<String, String> = self.command(&["CONFIG", "GET", name]);
        found
            .remove(name)
            .unwrap_or_else(|| panic!("{} has no setting {name}", self.name()))
    }

    /// Changes a setting while the server runs.
    #[track_caller]
    pub fn set_config(&self, name: &str, value: &str) {
        self.command::<()>(&["CONFIG", "SET", name, value]);
    }

    /// The number of connected clients, without the connection of the test harness.
    #[track_caller]
    pub fn clients(&self) -> usize {
        let list: String = self.command(&["CLIENT", "LIST"]);
        list.lines().count() - 1
    }

    /// Whether the server is tracking any key for a client that uses `CLIENT TRACKING`.
    #[track_caller]
    pub fn tracks_keys(&self) -> bool {
        let stats: String = self.command(&["INFO", "stats"]);
        let tracked = |line: &str| line.strip_prefix("tracking_total_keys:").map(str::to_owned);
        let tracked = stats.lines().find_map(tracked);
        tracked.expect("a server that can track keys") != "0"
    }

    /// Saves the data to disk, so that a restart can keep it.
    #[track_caller]
    pub fn save(&self) {
        self.command::<()>(&["SAVE"]);
    }

    /// Deletes all data.
    #[track_caller]
    pub fn flush(&self) {
        self.command::<()>(&["FLUSHALL"]);
    }

    /// Discards the cached connection when the server restarts. The next command opens a new one.
    pub(crate) fn reset_connection(&self) {
        *self
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Queries the id of the process that listens on the port. Fails until the server has loaded its data.
    pub(crate) fn query_process_id(&self) -> RedisResult<u32> {
        self.try_command::<()>(&["PING"])?;
        let info: InfoDict = self.try_command(&["INFO", "server"])?;
        Ok(info.get("process_id").unwrap_or_default())
    }
}

/// Parses a line of `INFO commandstats`. For example, `cmdstat_set:calls=3,usec=…` becomes `("set", 3)`.
fn parse_call_count(line: &str) -> Option<(String, u64)> {
    let (name, figures) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
    let count = figures.split(',').next()?.parse().ok()?;
    Some((name.to_owned(), count))
}
