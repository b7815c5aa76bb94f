//! Registers a waiting process on a server, reads the lock's holder, and subscribes to the lock's next change.

use std::sync::Arc;
use std::time::Duration;

use crate::node::redis::admin::inspect::holder;
use crate::node::redis::cluster::{Servers, send_each};
use crate::node::redis::commands::{REGISTER_WAITER, whole_millis};
use crate::node::redis::keys;
use crate::node::redis::unexpected::not_redis;
use crate::node::{Deadline, NodeError, Position, Watched};

/// The TTL of the list of waiters. A listed waiter renews it whenever it registers again, usually several times per
/// TTL.
const WAITERS_TTL: Duration = Duration::from_secs(1);

pub(in crate::node::redis) async fn watch(
    servers: &Servers,
    key: &Arc<str>,
    waiter: &str,
    deadline: Deadline,
) -> Result<Watched, NodeError> {
    let mut route = servers.route(key, false);
    loop {
        let (server, is_asking) = route.server(deadline).await?;
        server.guard.votes()?;
        let watch = server.tracks.is_ok().then(|| server.watches.watch(key));
        let mut commands = redis::pipe();
        if let Some(waiters) = keys::waiters(key) {
            register_waiter(&mut commands, &waiters, waiter);
        }
        if watch.is_some() {
            // Track the key through the following `GET`, because an unsuccessful `SET … NX GET` is not tracked.
            commands.cmd("CLIENT").arg("CACHING").arg("YES");
        }
        commands.cmd("GET").arg(&**key).cmd("PTTL").arg(&**key);
        let mut answers = send_each(&server, is_asking, &commands).await?;
        let (Some(ttl), Some(owner)) = (answers.pop(), answers.pop()) else {
            return Err(not_redis());
        };
        let owner = match owner {
            Err(error) if route.follow(&error, deadline).await => continue,
            owner => owner?,
        };
        // If the registration fails, for example on a server that is out of memory, the caller counts as the oldest
        // waiter.
        let position = answers
            .first()
            .and_then(|it| redis::from_redis_value_ref(it.as_ref().ok()?).ok());
        let (ahead, lag) = position.unwrap_or((0, 0));
        let lag = Duration::from_millis(lag);
        return Ok(Watched {
            holder: holder(&owner, &ttl?)?,
            position: Position { ahead, lag },
            watch,
        });
    }
}

/// Appends the script call that adds the caller to the list of waiters, if it is among the oldest. The script has no
/// comments, because every call sends its source.
///
/// The list is `<oldest id> v1 <further ids>`, and an id is `<start in ms>-<process>`. Of a value without
/// the format tag `v1`, only the oldest id is read.
///
/// The list has up to [`Position::LISTED`] entries, and one per process, so that the abandoned calls of a small fleet
/// cannot fill it. Only listed waiters renew its TTL, so it expires if they are all gone.
///
/// The script returns how many listed waiters are older than the caller, and how many milliseconds after waiter number
/// [`Position::FRONT`] the caller began to wait, or 0 if the caller is not behind that waiter.
fn register_waiter(commands: &mut redis::Pipeline, waiters: &str, waiter: &str) {
    commands.cmd("EVAL").arg(REGISTER_WAITER.source).arg(1);
    commands.arg(waiters).arg(waiter);
    commands.arg(whole_millis(WAITERS_TTL));
    commands.arg(Position::LISTED).arg(Position::FRONT);
}
