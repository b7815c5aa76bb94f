use lock_tests::processes::Peer;
use rustix::io::Errno;
use rustix::process::{WaitOptions, wait};
use std::process::Command;

/// A watcher that outlived its child could kill another process with the same id.
#[tokio::test]
async fn no_watcher_remains_after_its_child_has_ended() {
    let mut finished = Peer::start(Command::new("true"));
    finished.finish().await;
    assert_eq!(wait(WaitOptions::NOHANG).err(), Some(Errno::CHILD));

    let mut killed = Peer::start(Command::new("cat"));
    killed.kill();
    assert_eq!(wait(WaitOptions::NOHANG).err(), Some(Errno::CHILD));
}
