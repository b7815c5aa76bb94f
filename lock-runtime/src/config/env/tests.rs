use proptest::prelude::*;
use proptest::sample::select;

use super::*;

const NAMES: &[&str] = &[
    "LOCK_NODES",
    "LOCK_PREFIX",
    "LOCK_HOLDER",
    "LOCK_NODE_TIMEOUT_MS",
    "LOCK_MAX_TTL",
];

/// Stray text that env files and editors can leave around a value, as (before, after) pairs.
const WRAPPINGS: &[(&str, &str)] = &[
    ("\"", "\""),
    ("'", "'"),
    ("“", "”"),
    ("«", "»"),
    ("「", "」"),
    ("", "\u{3164}"),
    ("'\"", "\"'"),
    ("", "\n"),
    ("", "\r"),
    ("\"", "\"\r\n"),
    (" ", ""),
    ("", "\t"),
    ("\u{feff}", ""),
    ("", "\u{a0}"),
    ("", "\u{200b}"),
];

fn with(name: &str, value: &str) -> Result<LockManagerBuilder, ConfigError> {
    LockManagerBuilder::from_variables(|asked| match asked {
        _ if asked == name => Some(value.into()),
        "LOCK_NODES" => Some("memory()".into()),
        "LOCK_ACCEPT" => Some("no-prefix".into()),
        _ => None,
    })
}

fn error(name: &str, value: &str) -> String {
    let built = with(name, value).and_then(LockManagerBuilder::build);
    built.expect_err(value).to_string()
}

#[test]
fn retired_keys_are_trimmed_and_stray_text_is_refused() {
    let builder = with("LOCK_RETIRED_KEYS", "\"pay:_, job:*,\"\r\n").unwrap();
    assert_eq!(builder.retired, ["pay:_", "job:_"]);
    for value in ["pay:_ # old", "pay:_\nPASSWORD=secret", "${RETIRED}"] {
        let message = error("LOCK_RETIRED_KEYS", value);
        assert!(message.starts_with("invalid LOCK_RETIRED_KEYS") && !message.contains("secret"));
    }
}

#[test]
fn a_prefix_with_a_leftover_is_refused_unless_the_program_sets_it() {
    let table: &[(&str, &[&str])] = &[
        (
            "quotes",
            &["\"shop:\"", "'shop:", "shop:\"", "\"\"", "a:'b':"],
        ),
        (
            "comment",
            &[
                "shop: # all",
                "shop:\t#all",
                "shop:# all",
                "shop:#all",
                "shop: ; all",
                "shop: // all",
            ],
        ),
        (
            "not filled in",
            &[
                "${APP}:",
                "$APP:",
                "$(APP):",
                "{{ .Values.app }}:",
                "%APP%:",
                "<no value>:",
                "#{app}:",
            ],
        ),
        ("not set", &[":", "undefined:", "null"]),
        ("line break", &["shop:\r", "shop:\n"]),
        ("invisible", &["\u{feff}shop:", "my\u{a0}shop:"]),
        ("encoding", &["caf\u{fffd}:"]),
        ("spaces", &[" ", "shop: "]),
        ("backslash", &["shop:\\n", "shop\\:"]),
        ("assignment", &["=shop:", "shop:LOCK_HOLDER=a"]),
        ("separator", &["shop:,", "shop:;"]),
    ];
    for (cause, prefixes) in table {
        for prefix in *prefixes {
            let message = error("LOCK_PREFIX", prefix);
            assert!(message.starts_with("invalid LOCK_PREFIX: "), "{message}");
            assert!(
                message.contains(cause) && message.contains(".prefix("),
                "{message}"
            );
            let kept = with("LOCK_PREFIX", prefix).expect("UTF-8").prefix(*prefix);
            assert_eq!(kept.prefix, *prefix);
            kept.build().expect(prefix);
        }
    }
}

#[test]
fn every_quotation_mark_and_invisible_character_of_unicode_is_refused() {
    use regex_syntax::hir::{Class, HirKind};

    for (class, cause) in [
        (r"[\p{Quotation_Mark}\p{Pi}\p{Pf}]", "quotes"),
        (
            r"[\p{Default_Ignorable_Code_Point}\p{Cf}\p{Cc}\p{Z}--\p{Prepended_Concatenation_Mark}--[ \r\n]]",
            "invisible",
        ),
    ] {
        let class = regex_syntax::parse(class).expect("a class").into_kind();
        let HirKind::Class(Class::Unicode(class)) = class else {
            panic!("{class:?}");
        };
        for c in class.iter().flat_map(|range| range.start()..=range.end()) {
            for prefix in [
                format!("{c}shop:"),
                format!("shop:{c}"),
                format!("a{c}b{c}:"),
            ] {
                let message = error("LOCK_PREFIX", &prefix);
                assert!(message.contains(cause), "{message}");
            }
        }
    }
}

#[test]
fn unusual_prefixes_are_accepted() {
    for prefix in [
        "",
        "{shop}:",
        "my shop:",
        "shop#",
        "chat:#general:",
        "bob's:",
        "env=prod/",
        "a$",
        "магазин:",
        "商店：",
        "दुकान:",
        "ร้านค้า:",
        "متجر:",
        "상점:",
        "cafe\u{301}:",
        "hawaiʻi:",
        "l’atelier:",
        ":1:",
        "100%:",
    ] {
        let builder = with("LOCK_PREFIX", prefix).expect(prefix);
        assert_eq!(builder.prefix, prefix);
        builder.build().expect(prefix);
    }
}

#[test]
fn an_empty_variable_is_not_set() {
    for empty in ["", "\r\n", "\"\"", "' '"] {
        for name in &NAMES[2..] {
            let builder = with(name, empty).expect(name);
            assert_eq!((builder.holder_label, builder.node_timeout), (None, None));
            assert_eq!(builder.max_ttl, Duration::from_mins(1));
        }
        assert_eq!(error("LOCK_NODES", empty), ConfigError::NoNodes.to_string());
    }
}

#[test]
fn an_invalid_value_names_its_cause() {
    for (name, value, cause) in [
        ("LOCK_MAX_TTL", "60", "no unit"),
        ("LOCK_MAX_TTL", "1M", "minutes or months"),
        ("LOCK_MAX_TTL", "2d", "(LOCK_MAX_TTL) must be from"),
        ("LOCK_MAX_TTL", "-1s", "not a duration"),
        (
            "LOCK_MAX_TTL",
            "18446744073709551615s1000ms",
            "not a duration",
        ),
        ("LOCK_MAX_TTL", "${TTL}", "not filled in"),
        ("LOCK_NODE_TIMEOUT_MS", "250 # ms", "comment"),
        ("LOCK_NODE_TIMEOUT_MS", "1.000", "only digits"),
        ("LOCK_NODES", "${NODES}", "not filled in"),
        ("LOCK_NODES", "redis://$HOST:1", "not filled in"),
        (
            "LOCK_NODES",
            "redis://127.0.0.1:1\nredis://127.0.0.1:2",
            "with commas",
        ),
        ("LOCK_NODES", "\"redis://127.0.0.1:1", "quotes"),
        ("LOCK_NODES", "redis://127.0.0.1:1 # old", "comment"),
        ("LOCK_NODES", "redis+unix:///nowhere # old", "comment"),
        ("LOCK_NODES", "redis://:a$b@127.0.0.1:0", "port 0"),
        (
            "LOCK_NODES",
            "redis://127.0.0.1:1,redis://127.0.0.1:1",
            "twice",
        ),
        (
            "LOCK_NODES",
            "redis://127.0.0.1:1?password_file=/no/such-file",
            "/no/such-file",
        ),
        (
            "LOCK_NODES",
            "redis://127.0.0.1:1?password_file=/k3J/x9Qa",
            "not shown",
        ),
    ] {
        let message = error(name, value);
        assert!(
            message.contains(cause) && message.contains(name),
            "{value}: {message}"
        );
    }
}

#[test]
fn nodes_with_a_placeholder_are_either_refused_or_logged() {
    lock_tests::logs::capture_shared();
    let is_logged =
        || lock_tests::logs::captured().contains("is used as it is setting=\"LOCK_NODES");
    error("LOCK_NODES", "${NODES}");
    assert!(!is_logged());
    let builder = with("LOCK_NODES", "redis://:${PASSWORD}@127.0.0.1:1").expect("UTF-8");
    builder.build().expect("a password can be any text");
    assert!(is_logged(), "{}", lock_tests::logs::captured());
}

#[test]
fn a_node_from_the_program_does_not_name_the_variable() {
    let builder = with("LOCK_NODES", "memory()").unwrap().node("nonsense");
    assert!(
        builder
            .build()
            .unwrap_err()
            .to_string()
            .starts_with("node 2 ")
    );
}

#[test]
fn every_host_name_gives_a_valid_label() {
    for host in ["", "web-1", "a\nb", &"äx".repeat(300)] {
        let builder = with("LOCK_HOLDER", "").unwrap();
        builder
            .holder_label(default_label(host))
            .build()
            .expect(host);
    }
}

#[test]
fn the_password_of_a_joined_line_is_not_shown() {
    for name in NAMES {
        let message = error(name, "1\nLOCK_NODES=redis://:hunter2@127.0.0.1:1");
        assert!(!message.contains("hunter2"), "{message}");
    }
}

proptest! {
    #[test]
    fn a_wrapped_prefix_is_refused(prefix in "[a-z{}:]{0,8}", (before, after) in select(WRAPPINGS)) {
        let message = error("LOCK_PREFIX", &[before, &prefix, after].concat());
        prop_assert!(message.starts_with("invalid LOCK_PREFIX"), "{message}");
    }

    #[test]
    fn other_wrapped_values_keep_their_meaning(
        number in 1..10_000_u64,
        (unit, millis) in select(&[("ms", 1), ("s", 1000), (" S", 1000), ("m", 60_000), ("d", 86_400_000)]),
        (before, after) in select(WRAPPINGS),
    ) {
        let read = |name, value: String| with(name, &[before, &value, after].concat());
        let max_ttl = read("LOCK_MAX_TTL", format!("{number}{unit}"))?.max_ttl;
        prop_assert_eq!(max_ttl, Duration::from_millis(number * millis));
        for value in [number.to_string(), format!("{number}ms")] {
            let timeout = read("LOCK_NODE_TIMEOUT_MS", value)?.node_timeout;
            prop_assert_eq!(timeout, Some(Duration::from_millis(number)));
        }
        let label = format!("web {number}");
        prop_assert_eq!(read("LOCK_HOLDER", label.clone())?.holder_label, Some(label));
        let nodes = read("LOCK_NODES", format!("redis://a:{number},memory()"))?.nodes;
        let expected = format!("[NodeSpec(\"redis://a:{number}\"), NodeSpec(\"memory()\")]");
        prop_assert_eq!(format!("{nodes:?}"), expected);
    }

    #[test]
    fn any_text_is_used_or_its_variable_is_named(name in select(&NAMES[1..]), value in "(?s).{0,20}|[0-9dhms .]{0,30}") {
        if let Err(error) = with(name, &value).and_then(LockManagerBuilder::build) {
            prop_assert!(error.to_string().contains(name), "{error}");
        }
        prop_assert_eq!(with("LOCK_PREFIX", &value)?.prefix, value);
    }
}
