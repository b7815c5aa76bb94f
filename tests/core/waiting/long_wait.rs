//! A call that has waited for ten seconds logs that once, with its name. A standby does not.

use futures_util::future::join_all;
use lock_runtime::{LockManager, LockRequest, memory};
use lock_tests::{DEADLINE, Fleet, Mode, eventually_blocking, logs};
use std::sync::Mutex;
use std::thread;
use std::time::Duration;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

pub(crate) fn lines() -> Vec<String> {
    let log = logs::captured();
    let lines = log.lines().filter(|line| line.contains("still waiting"));
    let mut lines: Vec<_> = lines.map(String::from).collect();
    lines.sort();
    lines
}

pub(crate) fn line(name: &str) -> String {
    format!("INFO message=still waiting for a lock after 10 seconds name={name:?} left_out=0")
}

fn processes<const N: usize>() -> [LockManager; N] {
    let node = memory();
    [(); N].map(|()| {
        LockManager::builder()
            .prefix("")
            .node(node.clone())
            .build()
            .unwrap()
    })
}

fn request(locks: &LockManager, name: &'static str) -> LockRequest {
    locks.lock("secret").name(name).ttl(TTL)
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_wait_is_logged_after_ten_seconds_and_goes_on() {
    logs::capture();
    let [here, there] = processes();
    let held = request(&here, "holder").acquire().await.unwrap();
    let both = here.lock_all(["other", "secret"]).name("keys").ttl(TTL);
    let calls = [
        request(&here, "forever").wait_forever(),
        both.wait(HOUR),
        request(&there, "process").wait(HOUR),
        request(&here, "queue").wait(HOUR),
    ];
    let calls = calls.map(|call| tokio::spawn(call.run(async |_| ())));
    sleep(SECOND * 9).await;
    assert_eq!(lines(), [""; 0]);
    sleep(SECOND * 3).await;
    assert_eq!(lines(), ["forever", "keys", "process", "queue"].map(line));
    drop(held);
    for call in calls {
        call.await.unwrap().expect("the lock became free");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_permit_is_logged() {
    logs::capture();
    let [locks] = processes();
    let call = |name| request(&locks, name).permits(2).wait(HOUR).acquire();
    let _held = [call("one").await.unwrap(), call("two").await.unwrap()];
    let _calls = ["first", "second"].map(|name| tokio::spawn(call(name)));
    sleep(SECOND * 12).await;
    assert_eq!(lines(), ["first", "second"].map(line));
}

#[tokio::test(start_paused = true)]
async fn many_calls_share_a_line_and_keep_their_order_and_deadline() {
    logs::capture();
    let [locks] = processes();
    let held = request(&locks, "holder").acquire().await.unwrap();
    let order = &Mutex::new(Vec::new());
    let calls = (0..20).map(|number| {
        let call = request(&locks, "many").wait(HOUR);
        call.run(move |_| async move { order.lock().unwrap().push(number) })
    });
    let gives_up = async {
        let call = request(&locks, "many").wait(SECOND * 15).acquire();
        let error = call.await.expect_err("held");
        assert_eq!((error.is_busy(), error.elapsed().as_secs()), (true, 15));
        drop(held);
    };
    tokio::join!(join_all(calls), gives_up);
    assert!(order.lock().unwrap().iter().copied().eq(0..20));
    assert_eq!(lines(), [line("many")]);
}

#[tokio::test(start_paused = true)]
async fn standbys_and_short_waits_are_quiet() {
    logs::capture();
    let [here, there] = processes();
    let _held = request(&here, "holder").acquire().await.unwrap();
    let mut standbys = Vec::new();
    for locks in [here, there] {
        let short = request(&locks, "short").wait(SECOND * 10);
        assert!(short.acquire().await.expect_err("held").is_busy());
        let job = request(&locks, "job").wait(HOUR).every(HOUR);
        standbys.push(tokio::spawn(job.run(async |_| ())));
        standbys.push(tokio::spawn(async move {
            locks.lead("secret").ttl(TTL).run(async |_| ()).await
        }));
    }
    sleep(SECOND * 60).await;
    assert!(standbys.iter().all(|standby| !standby.is_finished()));
    assert_eq!(lines(), [""; 0]);
}

/// The first call asks the nodes, and the second one is in the queue. Both wait until the throttle has ended.
#[test]
fn callers_without_tokio_log_an_outage_once_and_on_their_own_threads() {
    static THREADS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    logs::capture_through(|| {
        let name = thread::current().name().map(String::from);
        THREADS.lock().unwrap().extend(name);
    });
    let fleet = Fleet::start(1).behind_proxies();
    fleet.proxies()[0].set(Mode::Refuse);
    let locks = fleet.manager();
    let callers = ["first", "second"].map(|name| {
        let call = request(&locks, name).wait_forever().run(async |_| ());
        let caller = thread::Builder::new().name(name.into());
        caller.spawn(|| futures_executor::block_on(call)).unwrap()
    });
    eventually_blocking(DEADLINE + SECOND * 10, "both have logged", || {
        lines().len() == 2
    });
    // The throttle follows the real time.
    thread::sleep(SECOND * 12);
    futures_executor::block_on(locks.shutdown(Duration::ZERO));
    for caller in callers {
        caller.join().unwrap().expect_err("the nodes are down");
    }
    assert_eq!(lines(), ["first", "second"].map(line));
    let threads = THREADS.lock().unwrap();
    for name in ["first", "second"] {
        assert!(threads.iter().any(|thread| thread == name), "{threads:?}");
    }
}
