use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::answers::MAX_RESPONSE_BYTES;
use super::task::{BURST_THRESHOLD, SILENT};
use super::*;
use crate::node::{Deadline, testing};

const TIMEOUTS: Timeouts = Timeouts {
    request: Duration::from_secs(1),
    silent: Duration::from_secs(1),
    closed: Duration::from_secs(4),
    closed_in_handshake: Duration::from_secs(4),
};

/// Returns a connection and the server's end of its in-memory stream.
fn connected() -> (Connection, DuplexStream) {
    connected_with(|_, _| {})
}

fn connected_with(
    on_push: impl FnMut(PushKind, Vec<Value>) + Send + 'static,
) -> (Connection, DuplexStream) {
    let (socket, server) = duplex(1 << 20);
    let (connection, driver) = Connection::new(socket, TIMEOUTS, on_push);
    tokio::spawn(driver);
    (connection, server)
}

fn ask(name: &str) -> Cmd {
    redis::cmd(name)
}

/// Reads from the server's end of the stream, up to and including `until`.
async fn received(server: &mut DuplexStream, until: &str) -> String {
    let mut all = Vec::new();
    while !String::from_utf8_lossy(&all).contains(until) {
        all.push(server.read_u8().await.expect("open"));
    }
    String::from_utf8(all).expect("text")
}

#[tokio::test]
async fn commands_arrive_in_order_even_if_their_callers_are_gone() {
    let (connection, mut server) = connected();
    drop(connection.send(&ask("ACQUIRE")));
    let release = connection.send(&ask("RELEASE"));
    let arrived = received(&mut server, "RELEASE").await;
    assert!(arrived.contains("ACQUIRE"), "{arrived}");
    server.write_all(b":1\r\n:2\r\n").await.expect("open");
    assert_eq!(release.await, Ok(Value::Int(2)));
}

#[tokio::test]
async fn answers_may_arrive_in_pieces_of_any_size() {
    let answers = b"+OK\r\n$5\r\na\r\nb\n\r\n*2\r\n:1\r\n$-1\r\n-NOPERM no\r\n:7\r\n";
    for size in [1, 2, 3, 7, 16, answers.len()] {
        let (connection, mut server) = connected();
        let single = connection.send(&ask("ONE"));
        let mut commands = redis::pipe();
        commands.cmd("TWO").cmd("THREE").cmd("FOUR");
        let several = connection.send_all(&commands);
        let last = connection.send(&ask("FIVE"));
        for piece in answers.chunks(size) {
            server.write_all(piece).await.expect("open");
            tokio::task::yield_now().await;
        }
        assert_eq!(single.await, Ok(Value::Okay));
        let several = several.await.expect("three answers");
        assert_eq!(several[0], Value::BulkString(b"a\r\nb\n".to_vec()));
        assert_eq!(several[1], Value::Array(vec![Value::Int(1), Value::Nil]));
        assert!(several[2].clone().extract_error().is_err());
        assert_eq!(last.await, Ok(Value::Int(7)));
    }
}

#[tokio::test]
async fn a_push_message_is_not_an_answer() {
    let (sender, mut pushed) = tokio::sync::mpsc::unbounded_channel();
    let (connection, mut server) = connected_with(move |kind, _| drop(sender.send(kind)));
    let answer = connection.send(&ask("PING"));
    let report = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n";
    let all = [report, ":1\r\n", report].concat();
    server.write_all(all.as_bytes()).await.expect("open");
    assert_eq!(answer.await, Ok(Value::Int(1)));
    for _ in 0..2 {
        assert_eq!(pushed.recv().await, Some(PushKind::Invalidate));
    }
}

/// Pending and later commands fail with the error that closed the connection.
#[tokio::test]
async fn nonsense_closes_the_connection() {
    let endless = format!(
        "$99999999\r\n{}",
        "x".repeat(MAX_RESPONSE_BYTES + (1 << 15))
    );
    for (sent, reason) in [
        ("HTTP/1.1 400 Bad Request\r\n", None),
        (&*endless, Some("more than 1 MiB")),
        (":1\r\n:2\r\n", Some("an answer without a request")),
    ] {
        let (connection, mut server) = connected();
        let first = connection.send(&ask("FIRST"));
        // The client may close the connection before everything is written.
        let _ = server.write_all(sent.as_bytes()).await;
        let first = first.await;
        let after = loop {
            if let Err(error) = connection.send(&ask("AFTER")).await {
                break error;
            }
        };
        assert!(!after.is_connection_dropped(), "{sent:.20}: {after}");
        if let Some(reason) = reason {
            assert!(after.to_string().contains(reason), "{after}");
        }
        match first {
            Ok(answer) => assert_eq!(answer, Value::Int(1)),
            Err(error) => assert_eq!(error.to_string(), after.to_string()),
        }
    }
}

#[tokio::test]
async fn callers_get_an_error_if_the_connection_is_closed() {
    let (connection, server) = connected();
    let waiting = connection.send(&ask("PING"));
    drop(server);
    assert!(waiting.await.expect_err("closed").is_connection_dropped());

    let (socket, _server) = duplex(64);
    let (connection, driver) = Connection::new(socket, TIMEOUTS, |_, _| {});
    let waiting = connection.send(&ask("PING"));
    drop(driver);
    assert!(waiting.await.expect_err("closed").is_connection_dropped());
    let after = connection.send(&ask("PING")).await;
    assert!(after.expect_err("closed").is_connection_dropped());
}

/// Without a limit, the commands queued for an unresponsive server would exhaust memory.
#[tokio::test]
async fn the_number_of_waiting_commands_is_limited() {
    let (connection, _server) = connected();
    for _ in 0..Limits::ALL.commands {
        drop(connection.send(&ask("RELEASE")));
    }
    let refused = connection.send(&ask("MORE")).await.expect_err("no room");
    assert!(
        refused.to_string().contains("too many requests"),
        "{refused}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_server_that_does_not_answer_is_silent_and_then_disconnected() {
    let (connection, mut server) = connected();
    let idle = Duration::from_hours(1);
    tokio::time::sleep(idle).await;
    assert!(!connection.is_silent(), "no command waits");

    let first = connection.send(&ask("FIRST"));
    let second = connection.send(&ask("SECOND"));
    tokio::time::sleep(Duration::from_millis(990)).await;
    assert!(!connection.is_silent());
    server.write_all(b":1\r\n").await.expect("open");
    assert_eq!(first.await, Ok(Value::Int(1)));
    tokio::time::sleep(Duration::from_millis(990)).await;
    assert!(!connection.is_silent(), "it has just answered");
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(connection.is_silent());
    server.write_all(b":2\r\n").await.expect("open");
    assert_eq!(second.await, Ok(Value::Int(2)));
    assert!(!connection.is_silent());

    let asked = Instant::now();
    let error = connection.send(&ask("THIRD")).await.expect_err("silent");
    assert!(error.to_string().contains(SILENT), "{error}");
    let took = asked.elapsed();
    assert!(
        took >= TIMEOUTS.closed && took < TIMEOUTS.closed * 2,
        "{took:?}"
    );
}

/// Responses arrive in random fragments, and some callers are cancelled. Each remaining caller must get its own
/// response.
#[tokio::test]
async fn cancelled_callers_do_not_change_the_answers_of_others() {
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (connection, mut server) = connected();
        let mut waiting = Vec::new();
        let mut answers = Vec::new();
        for number in 0..50_i64 {
            let count = random.usize(1..4);
            let mut commands = redis::pipe();
            let mut expected = Vec::new();
            for part in 0..count {
                commands.cmd("ASK");
                let text = "x".repeat(random.usize(0..40));
                answers.extend(format!("*2\r\n:{number}\r\n${}\r\n{text}\r\n", text.len()).bytes());
                expected.push(Value::Array(vec![
                    Value::Int(number),
                    Value::BulkString(text.into()),
                ]));
                if part == 0 && random.u8(..) < 8 {
                    answers.extend(b">2\r\n+invalidate\r\n_\r\n");
                }
            }
            let answer = connection.send_all(&commands);
            if random.bool() {
                waiting.push((answer, expected));
            }
        }
        let mut rest = &*answers;
        while !rest.is_empty() {
            let (piece, next) = rest.split_at(random.usize(1..=rest.len().min(300)));
            server.write_all(piece).await.expect("open");
            if random.bool() {
                tokio::task::yield_now().await;
            }
            rest = next;
        }
        for (answer, expected) in waiting {
            assert_eq!(answer.await, Ok(expected), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn the_bytes_of_waiting_commands_are_limited() {
    let (connection, _server) = connected();
    let large = ask(&"x".repeat(Limits::ALL.bytes / 8));
    for _ in 0..8 {
        drop(connection.send(&large));
    }
    let refused = connection.send(&ask("MORE")).await.expect_err("no room");
    assert!(refused.to_string().contains(TOO_MANY), "{refused}");
}

#[tokio::test]
async fn a_server_that_keeps_sending_does_not_delay_other_connections() {
    const REPORTS: usize = 10_000;
    let (drivers, driving) = Drivers::new();
    tokio::spawn(driving);
    let (sender, pushed) = tokio::sync::mpsc::unbounded_channel();
    let report = format!(">2\r\n+invalidate\r\n$200\r\n{}\r\n", "k".repeat(200));
    let flood = io::Cursor::new(report.repeat(REPORTS));
    let flood = tokio::io::join(flood, tokio::io::sink());
    let (_flooded, driver) =
        Connection::new(flood, TIMEOUTS, move |kind, _| drop(sender.send(kind)));
    let _flooding = drivers.run(driver, Arc::default());

    let (socket, mut server) = duplex(64);
    let (connection, driver) = Connection::new(socket, TIMEOUTS, |_, _| {});
    let _running = drivers.run(driver, Arc::default());
    let answer = connection.send(&ask("PING"));
    server.write_all(b":1\r\n").await.expect("open");
    assert_eq!(answer.await, Ok(Value::Int(1)));
    assert!((1..REPORTS / 4).contains(&pushed.len()), "{}", pushed.len());
    while !pushed.is_closed() {
        tokio::task::yield_now().await;
    }
    assert_eq!(pushed.len(), REPORTS);
}

/// If the requests shared one task's cooperative budget, each wakeup would poll all of them but advance only a few.
#[tokio::test(start_paused = true)]
async fn waiting_requests_are_not_polled_again_and_again() {
    const REQUESTS: usize = 5_000;
    let (drivers, driving) = Drivers::new();
    tokio::spawn(driving);
    let (sender, mut polls) = tokio::sync::mpsc::unbounded_channel();
    for _ in 0..REQUESTS {
        let sender = sender.clone();
        let mut waiting = Box::pin(tokio::time::sleep(TIMEOUTS.request));
        drivers.spawn(std::future::poll_fn(move |context| {
            sender.send(()).expect("the test counts");
            waiting.as_mut().poll(context)
        }));
    }
    drop(sender);
    let mut count = 0;
    while polls.recv().await.is_some() {
        count += 1;
    }
    assert_eq!(count, 2 * REQUESTS);
}

struct Ignore;

impl ReadAnswer for Ignore {
    fn read(self: Arc<Self>, _: QueuedRequest, _: Result<Value, NodeError>) {}

    fn read_pair(self: Arc<Self>, _: QueuedRequest, _: [Value; 2]) {}

    fn record_timeout(&self, _: &QueuedRequest) {}
}

fn queue(connection: &Connection, like: &NodeCommand) {
    let request = QueuedRequest {
        request: NodeCommand::new(
            &like.owner,
            like.action.clone(),
            Deadline::within(TIMEOUTS.request),
        ),
        reply: ReplyTo::future(0).0,
        is_asking: false,
        is_final: true,
        sends_source: false,
        declares_waiters: true,
        is_pair: false,
        is_overdue: false,
    };
    let mut command = Packed::default();
    command.command("REQUEST");
    connection.request(Arc::new(Ignore), request, Some(&command));
}

/// Queues a lock request, and returns whether it was written directly, before the connection's task could run.
fn is_written_by_its_caller(connection: &Connection) -> bool {
    queue(connection, &testing::release(&testing::owner("k"), None));
    connection.0.outbox().bytes.is_empty()
}

#[tokio::test]
async fn a_caller_writes_to_an_idle_socket_unless_many_callers_are_about_to_follow() {
    let (connection, mut server) = connected();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let socket = TcpStream::connect(listener.local_addr().expect("bound"));
    connection.share_socket(Some(socket.expect("it listens")));
    for (answers, is_written) in [
        (1, true),
        (BURST_THRESHOLD, false),
        (BURST_THRESHOLD - 1, true),
    ] {
        let asked: Vec<_> = (0..answers)
            .map(|_| connection.send(&ask("PING")))
            .collect();
        let all = ":1\r\n".repeat(answers);
        server.write_all(all.as_bytes()).await.expect("open");
        futures_util::future::join_all(asked).await;
        assert_eq!(
            is_written_by_its_caller(&connection),
            is_written,
            "{answers}"
        );
        assert!(!is_written_by_its_caller(&connection), "it is not idle");

        let last = connection.send(&ask("PING"));
        server.write_all(b":1\r\n:1\r\n:1\r\n").await.expect("open");
        last.await.expect("an answer");
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_behind_until_its_late_responses_have_arrived() {
    let owner = testing::owner("k");
    let ttl = Duration::from_secs(30);
    for request in [
        testing::release(&owner, None),
        testing::renew(&owner, ttl, Instant::now() + ttl),
    ] {
        let (connection, mut server) = connected();
        queue(&connection, &request);
        queue(&connection, &request);
        // The paused clock advances only when the connection's task is idle.
        tokio::time::sleep(2 * TIMEOUTS.request).await;
        assert_eq!(connection.lag(), Lag::Unavailable);
        for expected in [Lag::Behind, Lag::CaughtUp] {
            server.write_all(b":1\r\n").await.expect("open");
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!(connection.lag(), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_reports_its_oldest_missed_deadline() {
    let (connection, mut server) = connected();
    let mut deadlines = Vec::new();
    for _ in 0..2 {
        deadlines.push(Some(Instant::now() + TIMEOUTS.request));
        queue(&connection, &testing::release(&testing::owner("k"), None));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(connection.overdue_since(), None);
    tokio::time::sleep(TIMEOUTS.request).await;
    for deadline in deadlines {
        assert_eq!(connection.overdue_since(), deadline);
        server.write_all(b":1\r\n").await.expect("open");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(connection.overdue_since(), None);
}
