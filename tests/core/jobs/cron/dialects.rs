//! Expressions of crontab, Quartz, Spring and robfig/cron.

use std::assert_matches;

use super::*;

fn due_times(text: &str) -> Vec<SystemTime> {
    let cron: Cron = text.parse().unwrap_or_else(|error| panic!("{error}"));
    let first = cron.next_after(time("01 00:00"));
    let times = std::iter::successors(first, |time| cron.next_after(*time));
    times.take(100).collect()
}

#[test]
fn an_expression_with_one_meaning_is_accepted() {
    for (foreign, plain) in [
        ("0/15 * * * *", "0,15,30,45 * * * *"),
        ("4/10 * * * *", "4,14,24,34,44,54 * * * *"),
        ("/20 * * * *", "0,20,40 * * * *"),
        ("0 0/5 * * * ?", "*/5 * * * *"),
        ("0 0 12 1/1 * ? *", "0 12 * * *"),
        ("0 0 0 2/10 FEB/6 ?", "0 0 2,12,22 2,8 *"),
        ("0 15 10 ? * MON-FRI *", "15 10 * * 1-5"),
        ("0 15 10 ? * FRI#3 *", "15 10 * * 5#3"),
        ("0 15 10 ? * FRIL *", "15 10 * * 5L"),
        ("0 15 10 LW * ? *", "15 10 LW * *"),
        ("0 0 12,22-2 * * ?", "0 0,1,2,12,22,23 * * *"),
        ("0 0 0 30-1 nov-feb ?", "0 0 1,30,31 1,2,11,12 *"),
        ("0 0 0 ? * FRI-MON", "0 0 * * 0,1,5,6"),
        ("0 0 0 ? * SAT-MON", "0 0 * * 0,1,6"),
        ("0 0 * * SAT-SUN", "0 0 * * 0,6"),
        ("0 0 * January,June Monday-Wednesday", "0 0 * 1,6 1-3"),
        ("@midnight", "0 0 * * *"),
        ("@annually", "0 0 1 1 *"),
        ("CRON_TZ=Asia/Tokyo 0 12 * * *", "0 3 * * *"),
        (" TZ=Asia/Tokyo\t@daily\n", "0 15 * * *"),
        ("CRON_TZ=\"Asia/Tokyo\"\n0 12 * * *", "0 3 * * *"),
        ("*/60 */24 */31 */12 *", "0 0 1 1 *"),
        ("0 3 * * */7", "0 3 * * SUN"),
        ("0 3 */15 * +1", "0 3 1,16,31 * +MON"),
    ] {
        assert_eq!(due_times(foreign), due_times(plain), "{foreign}");
    }
}

/// The first suggestion is for the due times of the versions that accepted the expression.
#[test]
fn an_ambiguous_expression_gets_a_spelling_for_each_meaning() {
    for (text, kept, other) in [
        (
            "0 3 1-7 * */7",
            "0 3 1-7/1 * SUN-SAT/7",
            r#""0 3 1-7 * +SUN-SAT/7""#,
        ),
        ("0 3 */2 * 1", "0 3 1-31/2 * 1", r#""0 3 1-31/2 * +1""#),
        (
            "0 0 9 * * 2-6",
            "0 0 9 * * TUE-SAT",
            r#""0 0 9 * * MON-FRI""#,
        ),
        (
            "0 0 9 ? * 1,6#3,7L",
            "0 0 9 ? * MON,SAT#3,SUNL",
            r#""0 0 9 ? * SUN,FRI#3,SATL""#,
        ),
        ("0 0 9 * * 0-0", "0 0 9 * * SUN", "others as 0"),
        ("0 0 9 * * 0-7/2", "0 0 9 * * SUN-SAT/2", "others as 0"),
        ("/90 * * * *", "/60 * * * *", r#"`every = "90m"`"#),
        (
            "5 0 9 */2 * 5",
            "5 0 9 1-31/2 * FRI",
            r#""5 0 9 1-31/2 * THU""#,
        ),
        ("*/90 * * * *", "*/60 * * * *", r#"`every = "90m"`"#),
        (
            "TZ=UTC 0 5,6-20/36 * * *",
            "TZ=UTC 0 5,6-20/24 * * *",
            r#"`every = "36h"`"#,
        ),
        ("0 0 * * */14", "0 0 * * */7", r#"`every = "14d"`"#),
        ("* 3 * * *", "*/1 3 * * *", r#""0 3 * * *""#),
        ("* */2 * * *", "*/1 */2 * * *", r#""0 */2 * * *""#),
        ("* 0 3 * * *", "*/1 0 3 * * *", r#""0 0 3 * * *""#),
        ("* * 3 * * *", "*/1 */1 3 * * *", r#""0 0 3 * * *""#),
        ("30 5 1-7 * MON", "30 5 1-7/1 * MON", r#""30 5 1-7 * +MON""#),
        (
            "0 5 8-14,22-28 * 2",
            "0 5 8-14/1,22-28/1 * 2",
            r#""0 5 8-14,22-28 * +2""#,
        ),
        (
            "0 0 9 1-7 * MON",
            "0 9 1-7/1 * MON",
            r#""0 0 9 1-7 * +MON""#,
        ),
        ("0 0 9 1-7 * 1", "0 9 1-7/1 * 1", r#""0 0 9 1-7 * +MON""#),
        ("0 0 9 */2 * 5", "0 9 1-31/2 * 5", r#""0 0 9 */2 * +FRI""#),
    ] {
        let error = text.parse::<Cron>().unwrap_err().to_string();
        assert!(
            error.contains(&format!("deployed job, write {kept:?}")),
            "{error}"
        );
        assert!(error.contains(other), "{error}");
        assert_eq!(due_times(kept).len(), 100);
    }
}

#[test]
fn any_other_expression_gets_its_cause_and_a_fix() {
    for (text, cause, fix) in [
        ("@every 5m", "a period", "`every = \"5m\"`"),
        ("5m", "a period", "`every = \"5m\"`"),
        ("@reboot", "no due time", "when the service starts"),
        ("@nightly", "unknown", "@daily"),
        ("@daily /bin/backup", "text follows", "remove"),
        ("CRON_TZ=Tokyo 0 12 * * *", "time zone \"Tokyo\"", "IANA"),
        ("CRON_TZ=Asia/Tokyo", "not 0", "write minute"),
        ("0 5 * * * Europe/Amsterdam", "time zone", "to `zone`"),
        ("0 0 5 * * * utc", "time zone", "`--zone`"),
        ("@daily America/New_York", "time zone", "to `zone`"),
        ("0 0 3 * * MON FRI", "not 7", "write minute"),
        ("0 3 * *", "not 4", "write minute"),
        ("0 3 * * * /bin/backup", "text follows", "remove"),
        ("0 3 * * * root backup", "text follows", "remove"),
        ("0 3 * * * # in the night", "text follows", "remove"),
        ("0 0 3 * * ? 2030", "no year", "check the year"),
        ("30 14 25 11 * 2025", "no year", "check the year"),
        ("0 3 1 1 * 2025-2027", "no year", "check the year"),
        ("0 12 25 11 ? 2025", "no year", "check the year"),
        ("0 12 * * ? *", "year", "remove"),
        ("0 12 ? * MON *", "year", "remove"),
        ("? 3 * * *", "the minute", "a number, or `*/1`"),
        ("0 0 12 ? * 2-6 *", "Quartz", "names"),
        ("0 0 12 ? * 6#3 *", "Quartz", "names"),
        ("0 0 12 ? * 6-2", "Quartz", "names"),
        ("0 0 * * 1/2", "differ", "MON,WED,FRI"),
        ("0 0 0 ? * L", "differ", "FRIL"),
        ("0 0 0 L-3 * ?", "not supported", "check the date"),
        ("0 22-4/2 * * *", "the hour", "list the values"),
        ("H/15 * * * *", "replicas", "a number"),
        ("0~30 * * * *", "replicas", "a number"),
        ("0 70-2 * * *", "the hour (0 to 23) is \"70-2\"", "write"),
        ("0 0 0/5 * *", "the day (1 to 31)", "write"),
    ] {
        let error = text.parse::<Cron>().expect_err(text).to_string();
        let (_, reason) = error.split_once("\": ").expect("it quotes the text");
        assert!(reason.contains(cause) && reason.contains(fix), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_zone_of_an_expression_counts_and_no_other_one_replaces_it() {
    const NOON: &str = "CRON_TZ=Asia/Tokyo 0 12 * * *";
    set_clock(time("01 03:00"));
    let locks = pod();
    assert_eq!(due(&locks, NOON).await, Some(time("01 03:00")));
    let in_zone = |zone| {
        let job = locks.lock(zone).ttl(TTL).cron(NOON).zone(zone);
        job.run(|lease| async move { Ok::<_, ()>(lease.due()) })
    };
    let due = in_zone("Asia/Tokyo").await.expect("the same zone");
    assert_eq!(due, Ok(Some(time("01 03:00"))));
    let error = in_zone("UTC").await.expect_err("two zones");
    assert_matches!(error, LockError::InvalidCall { .. });
    assert!(error.to_string().contains("remove one"), "{error}");
}
