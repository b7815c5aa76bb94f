//! Tests how the health of the nodes changes a waiter's attempt.

use tokio::time::Instant;

use super::*;
use crate::context::Context;
use crate::node::Health;

const SLOW: Duration = Duration::from_millis(80);

/// The node and the time of each acquire request.
type Acquires = Arc<Mutex<Vec<(usize, Instant)>>>;

/// A mock node that grants every lock, unless it is timing out. Each release finds a waiter.
#[derive(Debug)]
struct Rated {
    name: Arc<str>,
    health: Mutex<Health>,
    acquires: Acquires,
}

impl Node for Rated {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn health(&self, _: &str) -> Health {
        *self.health.lock().unwrap()
    }

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        request.begin_send(reply.node()).expect("wanted");
        if let Action::Acquire { .. } = request.action {
            let acquire = (reply.node(), Instant::now());
            self.acquires.lock().unwrap().push(acquire);
        }
        reply.send(match request.action {
            _ if self.health("") == Health::TimingOut => Err(request.deadline.missed()),
            Action::Release { .. } => Ok(Answer::Released { others_wait: true }),
            _ => Ok(Answer::granted(0)),
        });
    }

    not_used!();
}

fn rated(health: Health) -> ([Arc<Rated>; 3], Arc<Quorum>, Acquires) {
    let acquires = Acquires::default();
    let nodes = ["a", "b", "c"].map(|name| {
        Arc::new(Rated {
            name: name.into(),
            health: health.into(),
            acquires: Arc::clone(&acquires),
        })
    });
    let dynamic = nodes
        .iter()
        .map(|node| -> Arc<dyn Node> { Arc::clone(node) as _ });
    let runtime = Runtime::of_caller();
    let quorum = Quorum::new(
        dynamic.collect(),
        TTL / 2,
        Fences::default(),
        Context::new("", crate::config::DEFAULT_MAX_TTL, runtime),
    );
    (nodes, Arc::new(quorum), acquires)
}

#[tokio::test(start_paused = true)]
async fn a_waiter_slows_down_for_a_while_if_another_process_waits_on_a_slow_node() {
    let (nodes, quorum, acquires) = rated(Health::Responsive(Duration::ZERO));
    let slow = quorum.ranks("k")[0];
    *nodes[slow].health.lock().unwrap() = Health::Responsive(SLOW);
    // Returns whether the slow node got the first request, and after how long.
    let cycle = async || {
        let (request, began) = (plain_lock(&"k".into()), Instant::now());
        acquires.lock().unwrap().clear();
        let grant = quorum.attempt(&request, Strategy::FirstNodeFirst).await;
        grant.expect("free").release().confirmed().await.unwrap();
        let (node, at) = acquires.lock().unwrap()[0];
        (node == slow, at - began)
    };

    assert_eq!(cycle().await, (false, Duration::ZERO));
    assert_eq!(cycle().await, (true, SLOW));
    tokio::time::sleep(TTL).await;
    assert_eq!(cycle().await, (false, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_leaves_no_lock_on_nodes_that_are_timing_out() {
    let (_nodes, quorum, acquires) = rated(Health::TimingOut);
    let request = plain_lock(&"k".into());
    let attempt = quorum.attempt(&request, Strategy::FirstNodeFirst).await;
    assert!(attempt.is_err());
    assert_eq!(*acquires.lock().unwrap(), []);
}
