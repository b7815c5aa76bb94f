//! The manager that guarded functions use, unless the attribute names another one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use once_cell::sync::OnceCell;

use super::{LockManager, ManagerInner};
use crate::config::LockManagerBuilder;
use crate::error::{AlreadyInstalled, ConfigError, LockError};
use crate::util::mutex::Locked;

static INSTALLED: OnceCell<Installed> = OnceCell::new();

/// The last manager from `from_env` that has begun to shut down. While it exists, it takes the place of an implicit
/// manager that has not been created yet, which would accept calls that no shutdown waits for.
static STOPPING: Mutex<Weak<ManagerInner>> = Mutex::new(Weak::new());

/// The last manager from `from_env`, which has the prefix that an implicit manager would get.
pub(super) static FROM_ENV: Mutex<Weak<ManagerInner>> = Mutex::new(Weak::new());

/// Whether a debug build has used the scope of a manager for tests.
static HAS_TEST_SCOPE: AtomicBool = AtomicBool::new(false);

const OUTSIDE_TEST_SCOPE: &str = "this process has used the `scope` of a manager for tests, so a call outside that scope \
    does not connect to the servers in LOCK_NODES; pass the scope on to each task that is spawned, as in \
    `tokio::spawn(lock_runtime::installed()?.scope(…))`; if the test starts a server, see \
    docs/guide/testing.md#test-a-real-server";

struct Installed {
    manager: LockManager,
    /// Whether the manager was created from `LOCK_NODES` because `install` had not been called.
    is_implicit: bool,
}

tokio::task_local! {
    pub(super) static SCOPED: LockManager;
}

/// Returns the manager of the enclosing [`scope`](LockManager::scope), if there is one.
pub(crate) fn scoped() -> Option<LockManager> {
    SCOPED.try_with(LockManager::clone).ok()
}

/// Records that the scope of `manager` is used. A task that escapes a test's scope must not reach a real Redis, where it
/// would take the locks and record the job runs of a service.
pub(super) fn note_scope(manager: &ManagerInner) {
    if cfg!(debug_assertions) && manager.context.test_mode.is_some() {
        HAS_TEST_SCOPE.store(true, Ordering::Relaxed);
    }
}

/// Returns the manager whose prefix guarded functions will use. It creates none, because `install` would then fail.
pub(crate) fn existing() -> Option<Arc<ManagerInner>> {
    let manager = scoped().or_else(|| INSTALLED.get().map(|it| it.manager.clone()));
    manager.map_or_else(|| FROM_ENV.locked().upgrade(), |it| Some(it.inner))
}

/// Records that `manager` is shutting down. Returns the global manager if that is another one, and was created from
/// `LOCK_NODES` rather than installed explicitly.
pub(super) fn implicit_beside(manager: &Arc<ManagerInner>) -> Option<&'static Arc<ManagerInner>> {
    if manager.is_from_env {
        *STOPPING.locked() = Arc::downgrade(manager);
    }
    let implicit = INSTALLED.get().filter(|installed| installed.is_implicit)?;
    Some(&implicit.manager.inner).filter(|other| !Arc::ptr_eq(other, manager))
}

/// Whether guarded functions here use a manager that was not installed, and whose shutdown has finished.
pub(crate) fn has_stopped_without_install() -> bool {
    let global = match INSTALLED.get() {
        _ if scoped().is_some() => None,
        Some(installed) if installed.is_implicit => Some(Arc::clone(&installed.manager.inner)),
        Some(_) => None,
        None => STOPPING.locked().upgrade(),
    };
    global.is_some_and(|manager| manager.has_shut_down.load(Ordering::Acquire))
}

/// Installs the global manager that guarded functions use.
///
/// Call it once at startup, and keep a clone for [`shutdown`](LockManager::shutdown). In tests, use
/// [`scope`](LockManager::scope) instead, so that parallel tests do not share locks.
///
/// # Errors
///
/// Returns [`AlreadyInstalled`] if a manager is already installed, or if a guarded function has already created one
/// from `LOCK_NODES`.
///
/// # Examples
///
/// ```no_run
/// use lock_runtime::{LockManager, install};
///
/// let locks = LockManager::from_env()?;
/// install(locks.clone())?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("init", "set_global"))]
pub fn install(manager: LockManager) -> Result<(), AlreadyInstalled> {
    let installed = Installed {
        manager,
        is_implicit: false,
    };
    let installed = INSTALLED
        .try_insert(installed)
        .map_err(|_| AlreadyInstalled)?;
    let key_check = &installed.manager.inner.key_check;
    key_check.is_of_process.store(true, Ordering::Relaxed);
    Ok(())
}

/// Returns the manager that a guarded function would use here.
///
/// That is the manager of the current [`scope`](LockManager::scope), or else the installed one. If there is neither,
/// one is created from `LOCK_NODES` and installed.
///
/// # Errors
///
/// Returns [`LockError::NotConfigured`] if there is no manager and `LOCK_NODES` is unset or invalid. A debug build that has
/// used the scope of a manager for tests also returns it instead of connecting to the servers in `LOCK_NODES`.
pub fn installed() -> Result<LockManager, LockError> {
    if let Some(scoped) = scoped() {
        return Ok(scoped);
    }
    if let Some(installed) = INSTALLED.get() {
        return Ok(installed.manager.clone());
    }

    // The mutex stays locked, so that a shutdown either prevents the new manager or finds it.
    let stopping = STOPPING.locked();
    if let Some(inner) = stopping.upgrade() {
        return Ok(LockManager { inner });
    }
    let installed = INSTALLED.get_or_try_init(create_implicit)?;
    Ok(installed.manager.clone())
}

fn create_implicit() -> Result<Installed, LockError> {
    let builder = LockManagerBuilder::from_env().map_err(environment_error)?;
    if HAS_TEST_SCOPE.load(Ordering::Relaxed) && builder.has_servers() {
        return Err(LockError::no_manager(OUTSIDE_TEST_SCOPE));
    }
    Ok(Installed {
        manager: builder.build().map_err(environment_error)?,
        is_implicit: true,
    })
}

fn environment_error(error: ConfigError) -> LockError {
    match error {
        ConfigError::NoNodes => LockError::no_manager(
            "call `lock_runtime::install(…)` at startup, or set LOCK_NODES; in a test, call the function inside \
             `LockManager::in_memory_all_due().scope(…)`, and each task that it spawns too; if the test starts a \
             server, see docs/guide/testing.md#test-a-real-server",
        ),
        error @ ConfigError::SharedTemplate { .. } => LockError::no_manager(error),
        error => LockError::no_manager(format!("the environment variables are invalid: {error}")),
    }
}
