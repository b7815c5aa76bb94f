#![allow(clippy::expect_used)]

#[cfg(all(feature = "cron", feature = "remember"))]
mod page;

use super::values::is_true;
use super::*;

fn read(text: &str) -> Result<Args> {
    Args::parse(
        text.parse().expect("the text is not valid tokens"),
        Span::call_site(),
    )
    .map_err(|invalid| invalid.errors)
}

fn messages(text: &str) -> Vec<String> {
    let errors = read(text).err().into_iter().flatten();
    errors.map(|error| error.to_string()).collect()
}

#[test]
fn reads_every_argument_in_any_order() {
    let arguments = [
        "crate = a::b",
        "name = \"n\"",
        "manager = self.locks",
        "fenced = true",
        "lease = held",
        "hold_at_least = \"1s\"",
        "max_hold = \"1h\"",
        "extend = true",
        "on_lost = continue",
        "on_busy = skip",
        "wait = \"2s\"",
        "ttl = \"3s\"",
        "key = \"k\"",
        "", // A comma at the end is allowed.
    ];
    let args = read(&arguments.join(", ")).expect("the arguments are valid");
    let options = args.options;
    assert!(matches!(args.keys, Keys::One(_)));
    assert!(matches!(args.ttl, Some(Time::Known(ttl, _)) if ttl == Duration::from_secs(3)));
    assert!(
        matches!(options.wait, Wait::AtMost(Time::Known(wait, _)) if wait == Duration::from_secs(2))
    );
    assert!(matches!(options.on_busy, OnBusy::Skip));
    assert!(matches!(options.on_lost, OnLost::Continue(_)));
    assert!(options.extend.is_some_and(|extend| is_true(&extend)));
    assert!(
        matches!(options.max_hold, Some(Time::Known(max, _)) if max == Duration::from_hours(1))
    );
    assert!(options.lease.is_some_and(|name| name == "held"));
    assert!(options.fenced.is_some_and(|fenced| is_true(&fenced)));
    assert!(
        matches!(options.hold_at_least, Some(Time::Known(min, _)) if min == Duration::from_secs(1))
    );
    assert!(options.manager.is_some());
    assert_eq!(options.name.map(|name| name.value()).as_deref(), Some("n"));
    assert_eq!(options.krate.map(|path| path.segments.len()), Some(2));
}

#[test]
fn a_word_is_not_an_expression() {
    let wait = |value: &str| {
        read(&format!("key = K, ttl = TTL, wait = {value}")).map(|args| args.options.wait)
    };
    assert!(matches!(wait("forever"), Ok(Wait::Forever(_))));
    assert!(matches!(
        wait("\"0s\""),
        Ok(Wait::AtMost(Time::Known(Duration::ZERO, _)))
    ));
    assert!(matches!(
        wait("self.forever"),
        Ok(Wait::AtMost(Time::Expr(_)))
    ));

    let on_busy = |value: &str| {
        read(&format!("key = K, ttl = TTL, on_busy = {value}")).map(|args| args.options.on_busy)
    };
    assert!(matches!(on_busy("error"), Ok(OnBusy::Error)));
    assert!(matches!(on_busy("skip"), Ok(OnBusy::Skip)));
    assert!(matches!(
        on_busy("|busy| Err(busy)"),
        Ok(OnBusy::Closure(_))
    ));
    assert!(matches!(on_busy("move |_| 8"), Ok(OnBusy::Closure(_))));
    assert!(matches!(on_busy("Err(error)"), Ok(OnBusy::Value(_))));
    assert!(matches!(on_busy("self.skip"), Ok(OnBusy::Value(_))));

    let on_lost = |value: &str| {
        read(&format!("key = K, ttl = TTL, on_lost = {value}")).map(|args| args.options.on_lost)
    };
    assert!(matches!(on_lost("cancel"), Ok(OnLost::Cancel)));
    assert!(matches!(on_lost("continue"), Ok(OnLost::Continue(_))));
    for value in [
        "Cancel",
        "self.cancel",
        "\"cancel\"",
        "continue 'a",
        "break",
    ] {
        assert!(on_lost(value).is_err(), "{value}");
    }
}

#[test]
fn the_lease_must_be_a_name() {
    let lease = |value: &str| {
        read(&format!("key = K, ttl = TTL, lease = {value}"))
            .map(|args| args.options.lease.map(|name| name.to_string()))
            .ok()
            .flatten()
    };
    for name in ["lease", "_lease", "cancel", "r#type"] {
        assert_eq!(lease(name).as_deref(), Some(name));
    }
    for value in ["_", "self", "Self", "a::b", "&a", "\"a\"", "8", "a.b"] {
        assert_eq!(lease(value), None, "{value}");
    }
}

#[test]
fn contradictions_are_reported() {
    let table = [
        (r#"ttl = "8s", max_hold = "7s999ms""#, false),
        (r#"ttl = "8s", max_hold = "0s""#, false),
        (r#"ttl = TTL, max_hold = "0s""#, false),
        (r#"ttl = "8s", max_hold = "8s""#, true),
        (r#"max_hold = "1h", ttl = "8s""#, true),
        (r#"ttl = TTL, max_hold = "1ms""#, true),
        (r#"ttl = "8s", max_hold = MOST"#, true),
        (r#"ttl = "8s", max_hold = "1h", extend = true"#, true),
        (r#"ttl = "8s", max_hold = "1h", extend = self.extend"#, true),
        (r#"ttl = "8s", max_hold = "1h", extend = false"#, false),
        (r#"ttl = "8s", extend = false, max_hold = MOST"#, false),
        (
            r#"ttl = "8s", max_hold = "1m", hold_at_least = "61s""#,
            false,
        ),
        (
            r#"ttl = "8s", max_hold = "1m", hold_at_least = "60s""#,
            true,
        ),
        (
            r#"ttl = "8s", max_hold = MOST, hold_at_least = "61s""#,
            true,
        ),
        (r#"ttl = "8s", hold_at_least = "1h""#, true),
        ("ttl = TTL, fenced = true", false),
        ("ttl = TTL, fenced = true, lease = l", true),
        ("lease = l, ttl = TTL, fenced = true", true),
        ("ttl = TTL, fenced = false", true),
        ("ttl = TTL, fenced = self.fenced", true),
    ];
    for (text, is_valid) in table {
        let messages = messages(&format!("key = K, {text}"));
        assert_eq!(
            messages.len(),
            usize::from(!is_valid),
            "{text}: {messages:?}"
        );
    }
}

/// Argument lists, each with a substring of every error message that it should produce.
const MISTAKES: &[(&str, &[&str])] = &[
    ("", &["missing `key`"]),
    ("key = \"a\"", &[]),
    ("key = \"a\", max_hold = \"2s\", extend = true", &[]),
    ("key = \"a\", extend = false", &["missing `ttl`"]),
    ("key = \"a\", hold_at_least = \"2s\"", &["missing `ttl`"]),
    (
        "key = \"a\", timeout = \"2s\"",
        &["Did you mean `wait` or `max_hold`?"],
    ),
    ("key = \"a\", lease = \"30s\"", &["use `ttl`"]),
    ("key = \"a\", retry_count = 3", &["Did you mean `wait`?"]),
    (
        "key = \"a\", lockAtMostFor = 3",
        &["Did you mean `ttl` or `max_hold`?"],
    ),
    (
        "key = \"a\", interval = 3",
        &["Did you mean `every` or `cron`?"],
    ),
    ("ttl = \"1s\"", &["missing `key`"]),
    ("keys = [\"a\"], ttl = \"0s\"", &["zero"]),
    ("key = \"a\", ttl = \"2ms\"", &["at least 3ms"]),
    ("key = \"a\", ttl = \"3ms\"", &[]),
    ("key = \"a\", key = \"b\", ttl = \"1s\"", &["twice"]),
    (
        "key = \"a\", keys = [\"b\"], ttl = \"1s\"",
        &["cannot be combined"],
    ),
    (
        "keys = [\"b\"], key = \"a\", ttl = \"1s\"",
        &["cannot be combined"],
    ),
    (
        "key(\"a\"), ttl(8 + 1)",
        &["`key` needs a value", "`ttl` needs a value"],
    ),
    (
        "key: \"a\", ttl => \"1s\"",
        &["`key` needs a value", "`ttl` needs a value"],
    ),
    ("key = \"a\", ttl == \"1s\"", &["`ttl` needs a value"]),
    ("\"a\", ttl = \"1s\"", &["expected `name = value`"]),
    ("key = \"a\", \"1s\"", &["expected `name = value`"]),
    (
        "key = a:b, ttl = 1s",
        &["a comma is missing", "needs quotes: `ttl = \"1s\"`"],
    ),
    (
        "key = , ttl",
        &[
            "`key` needs a value, as in `key = \"",
            "`ttl` needs a value",
        ],
    ),
    (
        "key = \"a\", ttl =",
        &["`ttl` needs a value, as in `ttl = \"30s\"`"],
    ),
    ("key = \"a\", ttl = self.", &["`ttl` needs a value"]),
    ("key = \"a\" ttl = \"1s\"", &["comma"]),
    ("key = \"a\", ttl = \"1s\" 8 8", &["comma"]),
    (
        "key = \"a\", ttl = \"1s\", until = 8, wait = 8",
        &["unknown argument `until`", "write `wait = \"8s\"`"],
    ),
    (
        "kye = \"a\", tll = 8",
        &["unknown argument `kye`", "unknown argument `tll`"],
    ),
    ("key = \"a\", ttl = \"1s\", tll = 8", &["the arguments are"]),
    (
        "key = \"a\", ttl = \"1s\", extend, on_lost = stop, lease = 8",
        &[
            "`extend` needs a value",
            "`on_lost` must be",
            "`lease` must be",
        ],
    ),
    (
        "key = \"a\", ttl = \"1s\", extend = \"10s\", fenced = 1",
        &["`extend` must be `true`", "`fenced` must be `true`"],
    ),
    (
        "key = \"a\", ttl = \"1s\", wait = \"forever\", on_busy = \"skip\", on_lost = \"continue\"",
        &[
            "quotes: `wait = forever`",
            "quotes: `on_busy = skip`",
            "quotes: `on_lost = continue`",
        ],
    ),
    (
        "key = \"a\", ttl = \"1s\", extend = \"false\", lease = \"held\", crate = \"a::b\"",
        &[
            "quotes: `extend = false`",
            "quotes: `lease = held`",
            "quotes: `crate = a::b`",
        ],
    ),
    (
        "key = \"a\", ttl = \"1s\", manager = \"self.locks\"",
        &["`manager` must be an expression"],
    ),
    (
        "key = \"a\", ttl = \"2s\", max_hold = \"1s\", fenced = true, wait = 8.5",
        &[
            "without a unit",
            "shorter than `ttl`",
            "add `lease = lease`",
        ],
    ),
    (
        "key = \"a\", ttl = \"2s\", max_hold = 60, fenced = true, lease = _",
        &["write `max_hold = \"60s\"`", "`lease` must be"],
    ),
    ("key = \"a\", ttl = \"1s\", ,", &["expected `name = value`"]),
    (
        "key = \"\", ttl = -8, name = n",
        &["empty", "without a unit", "`name` must be"],
    ),
    (
        "key = \"{a\", ttl = 8",
        &["unmatched `{`", "`8` has no unit"],
    ),
    ("key = \"a\", ttl = \"1s\", crate = \"8\"", &["path"]),
];

#[test]
fn each_mistake_has_one_message() {
    for (text, expected) in MISTAKES {
        let messages = messages(text);
        assert_eq!(messages.len(), expected.len(), "{text}: {messages:?}");
        for (message, part) in messages.iter().zip(*expected) {
            assert!(message.contains(part), "{text}: {message}");
        }
    }
}

#[test]
fn the_message_for_an_unknown_argument_lists_all_arguments() {
    let message = messages("key = \"a\", ttl = \"1s\", colour = 8").concat();
    for Argument { name, .. } in ARGUMENTS {
        assert!(
            message.contains(&format!("`{name}`")),
            "{name} is missing in: {message}"
        );
    }
}

#[cfg(all(feature = "cron", feature = "remember"))]
#[test]
fn every_example_is_valid() {
    for Argument { name, example, .. } in ARGUMENTS {
        let mut text = vec![format!("{name} = {example}")];
        let is_payment = matches!(*name, "once_per" | "ignore");
        for (required, value) in [("key", "K"), ("ttl", "TTL"), ("lease", "l")] {
            if !is_payment && required != *name && (required, *name) != ("key", "keys") {
                text.push(format!("{required} = {value}"));
            }
        }
        match *name {
            "cron" | "every" | "tick" => text.push("max_hold = LIMIT".into()),
            "zone" | "catch_up" => text.push("cron = SCHEDULE, max_hold = LIMIT".into()),
            "remember" => text.push("request = id".into()),
            "request" => text.push("remember = LIFE".into()),
            "on_replay" => text.push("remember = LIFE, request = id".into()),
            "idempotency_key" => {
                text.push("remember = LIFE, request = id, database = db, transaction = tx".into());
            }
            "database" => text.push("transaction = tx".into()),
            "transaction" => text.push("database = db".into()),
            "isolation" | "redis" | "once_per" => {
                text.push("database = db, transaction = tx".into());
            }
            "ignore" => text.push("once_per = \"k{id}\", database = db, transaction = tx".into()),
            _ => {}
        }
        let text = text.join(", ");
        assert_eq!(messages(&text), [""; 0], "{text}");
    }
}

#[test]
fn wrong_permits_and_releases_have_one_message() {
    for (arguments, expected) in [
        ("permits = 0", "from 1 to 1024"),
        ("permits = 1025", "from 1 to 1024"),
        ("permits = -1", "from 1 to 1024"),
        ("permits = 2.5", "from 1 to 1024"),
        ("permits = \"3\"", "from 1 to 1024"),
        ("release = later", "must be `confirmed`"),
        ("release = \"background\"", "release = background"),
        (
            "release = background, every = \"1h\"",
            "remove `release = background`",
        ),
        ("limit = 3", "write `permits = 3`"),
        ("permits = 3, every = \"1h\"", "one holder"),
        ("permits = 3, fenced = true, lease = l", "one holder"),
        ("permits = 3, database = db, transaction = tx", "one holder"),
    ] {
        let found = messages(&format!(
            "key = K, ttl = TTL, max_hold = LIMIT, {arguments}"
        ));
        assert!(
            matches!(&found[..], [one] if one.contains(expected)),
            "{arguments}: {found:?}"
        );
    }
}

#[cfg(feature = "cron")]
#[test]
fn a_wrong_schedule_has_one_message() {
    for (arguments, expected) in [
        ("cron = \"0 25 * * *\"", "invalid cron"),
        ("cron = \"0 0 30 2 *\"", "never due"),
        ("cron = \"0 0 3 * * * 2030\"", "invalid cron"),
        ("cron = \"5m\"", "write `every ="),
        ("cron = 3", "must be a string"),
        ("every = \"0 3 * * *\"", "write `cron ="),
        ("every = \"* 3 * * *\"", "write \"0 3 * * *\""),
        ("cron = \"@daily\", zone = \"Berlin\"", "unknown time zone"),
        ("cron = \"@daily\", catch_up = \"0s\"", "at least 1s"),
        ("cron = \"@daily\", every = \"1h\"", "cannot be combined"),
        ("every = \"1h\", zone = \"UTC\"", "without `cron`"),
    ] {
        let found = messages(&format!(
            "key = K, ttl = TTL, max_hold = LIMIT, {arguments}"
        ));
        assert!(
            matches!(&found[..], [one] if one.contains(expected)),
            "{arguments}: {found:?}"
        );
    }
}

/// Under a template without the customer, two customers who send the same idempotency key would share a result.
#[cfg(feature = "remember")]
#[test]
fn every_hint_for_a_request_names_the_customer() {
    for arguments in [
        "key = K, once_per",
        "key = K, once_per = id",
        "key = K, once = id",
        "key = K, ignore = [now]",
        "key = K, idempotency_key",
        "key = K, idempotency_key = id",
        "key = K, idempotent = id",
        "key = K, request",
        "key = K, request = id",
        "key = K, remember = T",
        "key = K, remember = T, request = 1",
        "keys = [A, B], remember = T",
        "remember = T, request = id",
        r#"key = "p:{id}", idempotency_key = "p:{id}""#,
    ] {
        let text = messages(arguments).join("\n");
        let rest = text
            .replace("{customer}:{request_id}", "")
            .replace("&customer, &request_id", "");
        assert_ne!(text, rest, "{arguments}");
        assert!(!rest.contains("{request_id}"), "{text}");
        assert!(!rest.contains("&request_id"), "{text}");
    }
}

#[test]
fn a_loop_cannot_iterate_over_templates() {
    let found = messages(r#"keys = [for owner in ["user:{id}"] { "cart:{owner}" }]"#);
    assert!(
        matches!(&found[..], [one] if one.contains("would not be filled in")),
        "{found:?}"
    );
}
