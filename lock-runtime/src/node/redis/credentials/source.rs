//! Fetches credentials from a provider callback or a password file. Both can block, so they run on a dedicated thread.

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, thread};

use futures_util::FutureExt;
use futures_util::future::{Either, LocalBoxFuture, select};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::Credentials;
use crate::error::without_keys;
use crate::node::redis::small_file;
use crate::util::fmt::with_sources;

/// The maximum number of threads per source. A blocked thread cannot be killed, so it is abandoned and replaced, up to
/// this limit.
const MAX_THREADS: usize = 4;

type Fetched = Result<Credentials, String>;

type Provider = dyn Fn() -> LocalBoxFuture<'static, Fetched> + Send + Sync;

/// Where credentials come from.
#[derive(Clone)]
pub(crate) enum Source {
    File(PathBuf),
    Provider(Arc<AssertUnwindSafe<Box<Provider>>>),
}

impl Source {
    pub(crate) fn provider<F>(provider: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, Box<dyn Error + Send + Sync>>> + 'static,
    {
        let failed = |error: Box<dyn Error + Send + Sync>| {
            let text = with_sources(format!("the provider failed: {error}"), error.source());
            without_keys(&text, [])
        };
        let call = move || {
            provider()
                .map(move |result| result.map_err(failed))
                .boxed_local()
        };
        Self::Provider(Arc::new(AssertUnwindSafe(Box::new(call))))
    }

    /// Validates the password file, if any, so that a bad one is reported at startup.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self {
            Self::File(path) => read_password(path).map(drop),
            Self::Provider(_) => Ok(()),
        }
    }

    /// Returns the refresh interval for credentials that have no lifetime.
    pub(super) fn interval(&self) -> Duration {
        match self {
            Self::File(_) => Duration::from_millis(250),
            Self::Provider(_) => Duration::from_mins(1),
        }
    }

    async fn fetch(&self) -> Fetched {
        let provider = match self {
            Self::File(path) => return read_password(path),
            Self::Provider(provider) => &provider.0,
        };
        match AssertUnwindSafe(async { provider().await })
            .catch_unwind()
            .await
        {
            Ok(Ok(new)) if new.password.is_empty() => {
                Err("the provider returned an empty password".to_owned())
            }
            Ok(fetched) => fetched,
            Err(_) => Err("the provider panicked".to_owned()),
        }
    }
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(one), Self::File(other)) => one == other,
            (Self::Provider(one), Self::Provider(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::File(_) => "the password file",
            Self::Provider(_) => "the provider",
        })
    }
}

/// Formats a path for an error message, or hides it if it might be a password that was given by mistake. A Base64
/// password can contain slashes, but usually has uppercase letters too.
fn display_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'/' | b'.' | b'-' | b'_');
    let exists = |part: &Path| part.parent().is_some() && part.exists();
    if path.ancestors().any(exists) || text.starts_with('/') && text.bytes().all(is_plain) {
        format!("{text:?}")
    } else {
        "(not shown, because its path may be a password)".to_owned()
    }
}

fn read_password(path: &Path) -> Fetched {
    let unusable = |why: &str| {
        format!(
            "the password file {} cannot be used: {why}",
            display_path(path)
        )
    };
    let bytes = small_file::read(path).map_err(|error| unusable(&error.to_string()))?;
    let text = String::from_utf8(bytes).map_err(|_| unusable("it is not UTF-8"))?;
    match text
        .trim_start_matches('\u{feff}')
        .trim_matches(['\r', '\n'])
    {
        "" => Err(unusable("it is empty")),
        lines if lines.contains(['\r', '\n']) => {
            Err(unusable("it has several lines; write only the password"))
        }
        password => Ok(Credentials::new(password)),
    }
}

type Calls = mpsc::Sender<oneshot::Sender<Fetched>>;

/// Runs a source on a dedicated thread. The thread is reused, because a provider may keep connections on its runtime.
pub(super) struct Worker {
    /// Each thread holds a clone, so the reference count shows how many threads are alive.
    source: Arc<Source>,
    calls: Option<Calls>,
}

impl Worker {
    pub(super) fn new(source: Source) -> Self {
        Self {
            source: Arc::new(source),
            calls: None,
        }
    }

    pub(super) async fn fetch(&mut self, limit: Duration) -> Fetched {
        let source = &self.source;
        let calls = match self.calls.take() {
            Some(calls) => calls,
            None if Arc::strong_count(source) > MAX_THREADS => {
                return Err(format!("{source:?} still blocks {MAX_THREADS} threads"));
            }
            None => start(Arc::clone(source))
                .map_err(|error| format!("no thread for {source:?}: {error}"))?,
        };
        let (reply, fetched) = oneshot::channel();
        // If the thread has exited, `reply` is dropped, which is reported as an error below.
        let _ = calls.try_send(reply);
        match timeout(limit, fetched).await {
            Ok(Ok(fetched)) => {
                self.calls = Some(calls);
                fetched
            }
            Ok(Err(_)) => Err(format!("the thread of {source:?} has ended")),
            Err(_) => Err(format!("{source:?} returned nothing in {limit:.0?}")),
        }
    }
}

fn start(source: Arc<Source>) -> io::Result<Calls> {
    let (calls, mut replies): (Calls, _) = mpsc::channel(1);
    thread::Builder::new()
        .name("lock-credentials".into())
        .spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                while let Some(mut reply) = replies.recv().await {
                    let Either::Left((fetched, _)) =
                        select(pin!(source.fetch()), pin!(reply.closed())).await
                    else {
                        break;
                    };
                    // The caller may have timed out.
                    let _ = reply.send(fetched);
                }
            });
            io::Result::Ok(())
        })?;
    Ok(calls)
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use super::*;

    #[tokio::test]
    async fn a_provider_that_blocks_gets_few_threads_and_is_used_again_later() {
        static RESUMED: OnceLock<()> = OnceLock::new();
        let mut worker = Worker::new(Source::provider(|| async {
            RESUMED.wait();
            Ok(Credentials::new("secret"))
        }));
        for call in 0..10 * MAX_THREADS {
            let error = worker
                .fetch(Duration::from_millis(1))
                .await
                .expect_err("it blocks");
            assert_eq!(
                error.contains("still blocks"),
                call >= MAX_THREADS,
                "{error}"
            );
        }
        RESUMED.get_or_init(|| ());
        lock_tests::eventually(lock_tests::DEADLINE, "the threads end", || {
            Arc::strong_count(&worker.source) == 1
        })
        .await;
        let fetched = worker
            .fetch(lock_tests::DEADLINE)
            .await
            .expect("it returns");
        assert_eq!(fetched.password, "secret");
        assert!(!format!("{fetched:?}").contains("secret"));
    }
}
