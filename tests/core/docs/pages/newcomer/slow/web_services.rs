//! The README's handler, and the flash sale.

use super::{
    Project, example, example_lines, line_with, on_a_free_port, readme, readme_lines, replaced,
    sharing_build,
};
use futures_util::future::join_all;
use lock_tests::http::{ask, send, send_half_a_request};
use lock_tests::processes::{Peer, stops};
use lock_tests::{DEADLINE, Fleet, eventually_async};

#[tokio::test]
async fn the_handler_survives_an_outage_and_each_way_to_stop_it() {
    let (printed, source) = readme("printed_handler", "A handler");
    printed.check(&source);

    let lines = readme_lines("A handler");
    let project = sharing_build("handler", &lines, &example_lines("flash_sale"));
    assert_one_sale_and_503_in_an_outage(&project, &source).await;
    assert_no_work_is_cut_off(&project, &source).await;
}

/// The comment that stands for the handler's body.
const SALE: &str =
    "// Return 409 if the seat is sold. Otherwise, mark it as sold and write the order.";

/// A body for one seat, which only the lock protects between its read and its write.
const ONE_SEAT: &str = r#"
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
    static IS_SOLD: AtomicBool = AtomicBool::new(false);
    if IS_SOLD.load(SeqCst) {
        return Err((StatusCode::CONFLICT, "sold".into()));
    }
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    IS_SOLD.store(true, SeqCst);"#;

async fn assert_one_sale_and_503_in_an_outage(project: &Project, source: &str) {
    let fleet = Fleet::start(1);
    project.build(&on_a_free_port(&replaced(source, SALE, ONE_SEAT)));
    let mut service = Peer::start(project.command(Some(&fleet.lock_nodes())));
    let address = service.line().await;
    let double_click = join_all([(); 2].map(|()| ask(&address, "POST /buy/7", ""))).await;
    let sold = double_click
        .iter()
        .filter(|it| it.body == "seat 7 is sold to you");
    assert_eq!(sold.count(), 1);
    fleet.servers()[0].kill();
    let refused = ask(&address, "POST /buy/8", "").await;
    assert_eq!(
        (refused.status, refused.body.trim()),
        (503, "not available, try again later")
    );
}

/// The job and the further routes that `stops` expects.
const WORK: &str = r#"
    static SHUTDOWN_HAS_BEGUN: tokio::sync::Notify = tokio::sync::Notify::const_new();

    async fn write_order() {
        println!("order begins");
        SHUTDOWN_HAS_BEGUN.notified().await;
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        println!("order ends");
    }

    #[distributed_lock(key = "job:bill", every = "1h", max_hold = "10m", lease = lease)]
    async fn bill() -> Result<(), lock_runtime::LockError> {
        println!("run begins");
        lease.shutting_down().await;
        SHUTDOWN_HAS_BEGUN.notify_one();
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        println!("run ends");
        Ok(())
    }

    fn more_routes() -> Router {
        let job = async || drop(tokio::spawn(lock_runtime::installed().unwrap().repeat(bill)));
        let wait = async |id| tokio::join!(biased; buy(id), async { println!("waiting") }).0;
        let events = async || {
            println!("streaming");
            std::future::pending::<()>().await
        };
        Router::new().route("/job", post(job)).route("/wait/{id}", post(wait)).route("/events", post(events))
    }"#;

async fn assert_no_work_is_cut_off(project: &Project, source: &str) {
    let source = replaced(source, SALE, "write_order().await;");
    let source = replaced(&source, "Router::new()", "more_routes()");
    // The waiting caller then outlasts the web server's time.
    let source = replaced(&source, r#"wait = "2s""#, r#"wait = "1m""#);
    project.build(&(on_a_free_port(&source) + WORK));
    stops::assert_no_work_is_cut_off(|| project.command(None)).await;
}

async fn flash_sale(project: &Project, nodes: Option<&str>) -> (Peer, String) {
    let mut command = project.command(nodes);
    command.env("LISTEN", "127.0.0.1:0");
    let mut service = Peer::start(command);
    let line = line_with(&mut service, "curl").await;
    (service, line.split('/').nth(2).unwrap().to_owned())
}

#[tokio::test]
async fn the_flash_sale_sells_its_stock_through_a_hang_up_and_has_metrics() {
    let (project, source) = example("flash_sale");
    project.build(&source);

    let (_service, address) = flash_sale(&project, None).await;
    let until_page_has = async |line: &str| {
        eventually_async(DEADLINE, line, || async {
            ask(&address, "GET /metrics", "").await.body.contains(line)
        })
        .await;
    };
    let hangs_up = send(&address, "POST /buy/1", "").await;
    until_page_has(r#"lock_acquisitions_total{name="flash_sale::buy",outcome="acquired"} 1"#).await;
    drop(hangs_up);
    until_page_has("orders_total 1\n").await;
    let rush = join_all((0..20).map(|_| ask(&address, "POST /buy/1", ""))).await;
    assert!(rush.iter().all(|it| [200, 410, 429].contains(&it.status)));
    for _ in 0..10 {
        ask(&address, "POST /buy/1", "").await;
    }
    assert_eq!(ask(&address, "POST /buy/1", "").await.status, 410);
    until_page_has("orders_total 10\n").await;

    let fleet = Fleet::start(1);
    let (mut old, address) = flash_sale(&project, Some(&fleet.lock_nodes())).await;
    let _stalled = send_half_a_request(&address).await;
    let client = send(&address, "POST /buy/0", "").await;
    eventually_async(DEADLINE, "the order has begun", || async {
        let page = ask(&address, "GET /metrics", "").await.body;
        page.contains(r#"outcome="acquired"} 1"#)
    })
    .await;
    drop(client);
    old.interrupt();
    assert!(old.finish_within(2 * DEADLINE).await.0.success());
    assert_eq!(fleet.nodes_with("product:0"), 0);

    let (_service, address) = flash_sale(&project, Some(&fleet.lock_nodes())).await;
    let locks = fleet.patient_manager().await;
    let _held = locks.lock("product:1").acquire().await.unwrap();
    assert_eq!(ask(&address, "POST /buy/1", "").await.status, 429);
    fleet.servers()[0].kill();
    assert_eq!(ask(&address, "POST /buy/2", "").await.status, 503);
}
