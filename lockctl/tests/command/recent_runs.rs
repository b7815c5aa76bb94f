//! `run` writes a job's recent runs, and `list` and `inspect` show them.

use lock_tests::{DEADLINE, eventually};

use crate::site::Site;

const JOB: &str = "lockctl run --key k --tick 1 --wait 1m";

async fn each_outcome_appears(nodes: usize) {
    let site = Site::start(nodes);
    let outcomes = || {
        let runs = site.json("inspect k", 0)["runs"].take();
        let runs = runs.as_array().unwrap().iter();
        runs.map(|run| run["outcome"].as_str().unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    };
    site.assert(
        &format!("LOCK_HOLDER=web-1 {JOB} --ttl 60s --max-hold 1h -- false"),
        1,
    );
    let (table, _) = site.assert("lockctl list", 0);
    assert!(
        table.contains("no success recorded; 1 failed run") && table.contains("on web-1: failed"),
        "{table}"
    );
    let (_, warning) = site.assert("lockctl rerun k --now", 2);
    assert!(!warning.contains("check the key"), "{warning}");

    site.assert(&format!("{JOB} --ttl 6s --max-hold 6s -- sleep 60"), 74);
    let mut crashing = site
        .hold("--tick 1 --wait 1m --ttl 10s --max-hold 1h")
        .await;
    eventually(DEADLINE, "it runs", || {
        outcomes() == "running max_hold failed"
    })
    .await;
    assert!(site.assert("lockctl list", 0).0.contains("; running for"));
    crashing.kill();

    site.assert(&format!("{JOB} --ttl 60s --max-hold 1h -- true"), 0);
    assert_eq!(outcomes(), "succeeded unfinished max_hold failed");
    let (table, _) = site.assert("lockctl inspect k", 0);
    for outcome in ["did not finish", "exceeded max_hold", "tick 1"] {
        assert!(table.contains(outcome), "{table}");
    }
    let first = site.json("list", 0)["locks"][0]["runs"][3].take();
    assert_eq!(
        (&first["holder"], &first["tick"]),
        (&"web-1".into(), &1.into())
    );
    assert!(
        first["duration_ms"].is_u64() && first["started_ms"].is_u64() && first["due_ms"].is_null()
    );
}

#[tokio::test]
async fn each_outcome_appears_on_one_node_including_a_crash() {
    each_outcome_appears(1).await;
}

#[tokio::test]
async fn each_outcome_appears_on_five_nodes_including_a_crash() {
    each_outcome_appears(5).await;
}

#[test]
fn the_delay_after_crashes_is_shown() {
    let site = Site::start(1);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let runs = (0..5).map(|id| format!("1 {id:032} - {now} {now} - running web"));
    let runs = format!(
        "1 @scheduled 1 {now}\n{}",
        runs.collect::<Vec<_>>().join("\n")
    );
    site.fleet.servers()[0].command::<()>(&["SET", "{shop:k}:lock-runs", &runs, "EX", "3600"]);

    for command in ["lockctl list", "lockctl inspect k"] {
        let (text, _) = site.assert(command, 0);
        assert!(text.contains("`repeat` may run it again in "), "{text}");
    }
    let lock = site.json("inspect k", 0);
    for field in ["job", "scheduled", "overdue"] {
        assert_eq!(lock[field], true, "{field}");
    }
    let delay = lock["delay_ms"].as_u64().unwrap();
    assert!((600_000..=1_440_000).contains(&delay), "{delay}");
}
