//! Parses the command line and dispatches to the subcommands.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use crate::admin::{self, Format};
use crate::exit::{Exit, print};
use crate::key::warn_of_invisible_characters;
#[cfg(unix)]
use crate::run;
use crate::settings::{Settings, block_on};

const EXAMPLES: &str = "\
Examples:
  # Run a command on one machine at a time.
  lockctl run --key migrate --wait 5m -- ./migrate

  # Run a nightly job on one of the machines that run this command.
  lockctl run --key report --cron '0 3 * * *' --max-hold 30m --repeat -- ./report

  # List locks and their holders.
  lockctl list --prefix shop:

Environment:
  LOCK_NODES            Comma-separated Redis URLs. Required.
  LOCK_PREFIX           Prefix for every lock key.
  LOCK_DATABASE         Database with the idempotency records: postgres://… or sqlite:PATH.
  LOCK_HOLDER           Holder name of this process. Default: hostname and process ID.
  LOCK_MAX_TTL          Longest allowed TTL. Default: 60s.
  LOCK_NODE_TIMEOUT_MS  Response timeout for each server. Default: 250.";

/// Runs commands under a distributed lock in Redis, and shows who holds each lock.
#[derive(Parser)]
#[command(name = "lockctl", version, after_help = EXAMPLES, arg_required_else_help = false)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Subcommand)]
enum Command {
    /// Run a command under a lock
    #[cfg(unix)]
    Run(Box<run::Options>),
    /// List held locks, leaders, jobs with their last success and failures, and in-doubt keys under the prefix
    List {
        /// Only list keys that start with this string, after the prefix
        start: Option<String>,
        #[command(flatten)]
        limit: admin::Limit,
        #[command(flatten)]
        format: Format,
    },
    /// Show who holds a lock, on which nodes and for how long, and a job's last ten runs
    Inspect {
        /// The lock key, without the prefix
        key: String,
        #[command(flatten)]
        format: Format,
    },
    /// Force-release a lock. Its holder stops at the next renewal
    Release {
        #[command(flatten)]
        target: admin::Target,
        /// The semaphore permit to release, from 0 to 1023 [default: 0, which is the lock itself]
        #[arg(long, value_name = "INDEX", allow_negative_numbers = true, value_parser = clap::value_parser!(u16).range(0..=1023))]
        permit: Option<u16>,
    },
    /// Stop a job, a leader or any other holder at its next renewal, and keep the lock busy
    Pause(admin::PauseOptions),
    /// End a pause. The lock is free within the longest TTL
    Resume(admin::ResumeOptions),
    /// Clear a job's last-run record, so that the next call runs it again
    Rerun {
        #[command(flatten)]
        target: admin::Target,
        /// Ask a service replica to run a failed or missed cron job within a minute, without clearing anything
        #[arg(long)]
        now: bool,
        /// Repeat work that has committed in the database. With --now, accept a key that no `repeat` is known to run with cron
        #[arg(long)]
        force: bool,
    },
    /// Clear a `remember` result or an in-doubt marker, so that the next call runs again, even if it is a payment
    ClearResult(admin::Target),
    /// Report problems that make locks unsafe or unavailable
    Check(Format),
    /// Print a shell completion script
    Completions { shell: clap_complete::Shell },
}

/// Runs `lockctl` with the arguments of this process.
pub fn main() -> ExitCode {
    execute().map_or_else(Exit::report, |()| 0).into()
}

fn execute() -> Result<(), Exit> {
    #[cfg(unix)]
    if let Some(ended) = run::internal_process() {
        return ended;
    }
    let Cli { command, settings } = Cli::try_parse().map_err(exit_for_parse_error)?;
    let key = match &command {
        Command::List { start, .. } => start.as_deref(),
        Command::Inspect { key, .. } => Some(&**key),
        Command::Release { target, .. }
        | Command::Pause(admin::PauseOptions { target, .. })
        | Command::Resume(admin::ResumeOptions { target, .. })
        | Command::Rerun { target, .. }
        | Command::ClearResult(target) => Some(&*target.key),
        _ => None,
    };
    if key.is_some_and(|key| key.starts_with("postgres://") || key.starts_with("postgresql://")) {
        return Err(Exit::new(
            crate::exit::USAGE,
            "a database URL is not a key; set LOCK_DATABASE",
        ));
    }
    warn_of_invisible_characters(key.unwrap_or_default());
    match command {
        #[cfg(unix)]
        Command::Run(_) if settings.database.is_some() => Err(Exit::new(
            crate::exit::USAGE,
            "run stores nothing in a database; remove --database",
        )),
        #[cfg(unix)]
        Command::Run(options) => run::main(&settings, *options),
        Command::List {
            start,
            limit,
            format,
        } => block_on(admin::list(
            &settings,
            &start.unwrap_or_default(),
            limit.limit as usize,
            format,
        )),
        Command::Inspect { key, format } => block_on(admin::inspect(&settings, &key, format)),
        Command::Release { target, permit } => {
            block_on(admin::release(&settings, &target, permit.map(usize::from)))
        }
        Command::Pause(options) => block_on(admin::pause(&settings, &options)),
        Command::Resume(options) => block_on(admin::resume(&settings, &options)),
        Command::Rerun {
            target,
            now: true,
            force,
        } => block_on(admin::run_now(&settings, &target, force)),
        Command::Rerun { target, force, .. } => block_on(admin::rerun(&settings, &target, force)),
        Command::ClearResult(target) => block_on(admin::clear_result(&settings, &target)),
        Command::Check(format) => block_on(admin::check(&settings, format)),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "lockctl", &mut script);
            print(&String::from_utf8_lossy(&script))
        }
    }
}

/// Converts a `clap` error to an [`Exit`]. A missing `--` before the command gets its own message, because `clap` does
/// not mention the separator.
fn exit_for_parse_error(error: clap::Error) -> Exit {
    use clap::error::{ContextKind, ErrorKind};

    let has = |word: &str| std::env::args_os().any(|argument| argument == word);
    let wrong = error
        .get(ContextKind::InvalidArg)
        .map_or_default(ToString::to_string);
    let is_stray = error.kind() == ErrorKind::UnknownArgument && !wrong.starts_with('-');
    if wrong == "<COMMAND>..." || is_stray && has("run") && !has("--") {
        return Exit::new(
            crate::exit::USAGE,
            "write the command after `--`, as in: lockctl run --key report --ttl 30s -- ./report",
        );
    }
    error.into()
}
