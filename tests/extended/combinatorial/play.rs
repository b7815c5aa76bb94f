//! Plays one case: the first call with its events, a retry on another replica, and a last call when all is healthy.

use super::calls::Caller;
use super::choices::{Case, Choice};
use super::history::Story;
use super::site::Site;
use super::world::{A_WHILE, DAY, World};
use lock_tests::{DEADLINE, Mode, eventually, ready};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{interval, timeout};

/// Panics if something does not end, or is left behind.
pub(super) async fn play(case: Case, site: Arc<Site>) -> Story {
    let tasks = Handle::current().metrics().num_alive_tasks();
    let world = World::new(case, site).await;
    let events = [
        case.get(Choice::Earlier),
        case.get(Choice::Later),
        "nothing",
    ];
    for (round, event) in events.into_iter().enumerate() {
        world.begin_round(round);
        if round == 1 && case.days() > 0 {
            world.site.let_pass(&world.db, DAY * case.days()).await;
        }
        world.happen(event, round).await;
        call(&world, round).await;
        settle(&world).await;
        world.history.end_calls(|_| true);
    }
    for (replica, link) in world.replicas.iter().zip(&world.site.links) {
        link.set(Mode::Pass);
        replica.locks.shutdown(Duration::ZERO).await;
    }
    let rows = sqlx::query_scalar::<_, i64>("SELECT number FROM ledger").fetch_all(&world.db);
    for number in rows.await.unwrap() {
        world
            .history
            .note(number.try_into().unwrap(), |call| call.has_committed = true);
    }
    let story = world.history.story(case);
    drop(world);
    let has_no_task = || Handle::current().metrics().num_alive_tasks() <= tasks;
    eventually(DEADLINE, "no task is left", has_no_task).await;
    story
}

/// The faults last until the call has ended, or for a while.
async fn call(world: &Arc<World>, replica: usize) {
    let caller = Caller::new(world, replica);
    let seen = Arc::clone(world);
    let mut call = tokio::spawn(async move {
        seen.at("before", &seen.replicas[replica]);
        let is_gone = seen
            .until(|it| it.contains("the caller is dropped") || it.contains("the process ends"));
        tokio::select! {
            biased;
            () = is_gone => {}
            () = caller.enclosed() => {}
        }
    });
    let mut healing = interval(A_WHILE * 2);
    healing.tick().await;
    let ended = async {
        loop {
            tokio::select! {
                ended = &mut call => break ended.unwrap(),
                _ = healing.tick() => world.heal(),
            }
        }
    };
    timeout(DEADLINE * 2, ended)
        .await
        .expect("the call ends, and `repeat` gets to the work");
}

/// Waits until nothing runs any more. A body may outlive its caller, and still meet the event.
pub(super) async fn settle(world: &Arc<World>) {
    // A process that has ended reaches no server. Stop its retries, which would otherwise continue until their timeout.
    for replica in world.replicas.iter().filter(|it| it.has_ended()) {
        replica.locks.shutdown(Duration::ZERO).await;
    }
    let is_quiet = || {
        world.heal();
        let mut tasks = world.tasks.lock().unwrap();
        std::iter::from_fn(|| tasks.try_join_next()).for_each(Result::unwrap);
        let has_body = world.history.has_running_body();
        let connections =
            world.db.size() as usize - world.db.num_idle().min(world.db.size() as usize);
        (tasks.is_empty() && !has_body && connections == 0)
            .then_some(())
            .ok_or(format!(
                "{} events, {connections} connections, a body: {has_body}",
                tasks.len()
            ))
    };
    eventually(DEADLINE, "no event, body or connection is left", is_quiet).await;
    let story = world.history.story(world.case);
    if story.happened("redis is away") || story.happened("the process ends") {
        for replica in &world.replicas[1..] {
            ready(&replica.locks).await;
        }
    }
    let is_free = || {
        is_quiet()?;
        let locks = world.site.locks();
        // Their `ttl` passes.
        if story.happened("the process ends") || story.happened("the enclosing lock is lost") {
            for key in &locks {
                world.site.redis.command::<()>(&["DEL", key]);
            }
        }
        locks.is_empty().then_some(()).ok_or(locks.join(", "))
    };
    eventually(DEADLINE, "no lock is left", is_free).await;
}
