#![allow(clippy::panic)]

use super::*;

fn read(text: &str) -> Result<Key> {
    template(LitStr::new(text, Span::call_site()), USE_FORMAT)
}

/// Asserts that each template means the same as in `format!`. Each literal is also passed to `format!`, which proves
/// that it is valid there.
macro_rules! same_as_format {
    ($($literal:literal)*) => {
        $(match read($literal) {
            Ok(Key::Text(text)) => assert_eq!(text.value(), format!($literal)),
            Ok(Key::Format(literal, arguments, _)) => {
                assert_eq!(literal.value(), $literal, "the literal changed");
                assert!(arguments.is_empty(), "{}", $literal);
                assert!(!format!($literal).is_empty());
            }
            Ok(Key::Expr(_) | Key::Each(_)) => panic!("{} was not read as a template", $literal),
            Err(error) => panic!("{}: {error}", $literal),
        })*
    };
}

#[test]
fn accepts_every_template_of_format() {
    let (id, name, width, r#type, नमस्ते) = (7_i32, "x", 5_usize, 1.5_f64, 8);
    same_as_format! {
        "order" "{{" "}}" "{{}}" "{{id}}" "a{{b}}c" "é{{"
        "{id}" "order:{id}" "{id}{name}" "{{{id}}}" "{id:}" "{type}" "{नमस्ते}"
        "{id:05}" "{id:+}" "{id:-}" "{id:+05}" "{id:#x}" "{id:#010b}" "{id:x?}" "{id:X?}" "{id:#?}" "{id:o}"
        "{name:?}" "{name:>8}" "{name:*<8}" "{name:^8}" "{name:é^8}" "{name:{>8}" "{name:}<8}" "{name::>8}"
        "{name:width$}" "{name:>width$}" "{name:.3}" "{name:.width$}" "{name:width$.width$}" "{name:08.3}"
        "{type:.2}" "{type:e}" "{type:E}" "{type:08.3}" "{type:+.2e}"
    }
}

#[test]
fn paths_become_positional_arguments() {
    let table: &[(&str, &str, &[&str])] = &[
        ("{order.id}", "{0}", &["order . r#id"]),
        ("{self.region}", "{0}", &["self . r#region"]),
        ("{x.0}", "{0}", &["x . 0"]),
        ("{x.0.1}", "{0}", &["x . 0 . 1"]),
        ("{req.user()}", "{0}", &["req . r#user ()"]),
        ("{req.user().id:05}", "{0:05}", &["req . r#user () . r#id"]),
        ("{u.tags[0]}", "{0}", &["u . r#tags [0]"]),
        ("{u.tags[i]:?}", "{0:?}", &["u . r#tags [i]"]),
        (r#"{m["id"]}"#, "{0}", &[r#"m ["id"]"#]),
        (
            r#"{m["a-]:{}"]["b"]:>4}"#,
            "{0:>4}",
            &[r#"m ["a-]:{}"] ["b"]"#],
        ),
        ("{o.get::<u8>()}", "{0}", &["o . r#get :: < u8 > ()"]),
        (
            "{o.sum::<std::num::Saturating<u8>>():>8}",
            "{0:>8}",
            &["o . r#sum :: < std :: num :: Saturating < u8 > > ()"],
        ),
        ("{o.id::<8}", "{0::<8}", &["o . r#id"]),
        ("{Self::REGION}", "{0}", &["Self :: REGION"]),
        ("{Self::REGION:>4}", "{0:>4}", &["Self :: REGION"]),
        ("{r#match}", "{0}", &["r#match"]),
        ("{a.r#type}", "{0}", &["a . r#type"]),
        (
            "{id}:{a.b}:{id:?}:{c.d}",
            "{id}:{0}:{id:?}:{1}",
            &["a . r#b", "c . r#d"],
        ),
        ("{{{a.b}}}", "{{{0}}}", &["a . r#b"]),
        ("{ a.b }", "{0}", &["a . r#b"]),
        ("{ id }", "{id}", &[]),
        ("{id: }", "{id:}", &[]),
        ("{a.b:>width$}", "{0:>width$}", &["a . r#b"]),
    ];
    for (text, format, expected) in table {
        match read(text) {
            Ok(Key::Format(literal, arguments, _)) => {
                assert_eq!(literal.value(), *format, "{text}");
                let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
                assert_eq!(arguments, *expected, "{text}");
            }
            Ok(_) => panic!("no placeholder found in {text}"),
            Err(error) => panic!("{text}: {error}"),
        }
    }
}

#[test]
fn an_error_has_a_reason() {
    let table = [
        ("", "empty"),
        (" \t\n", "empty"),
        ("{}", "has no parameter name"),
        ("{ }", "has no parameter name"),
        ("{:?}", "has no parameter name"),
        ("{0}", "has no parameter name"),
        ("{12:?}", "has no parameter name"),
        ("{_}", "has no parameter name"),
        ("{id", "unmatched `{`"),
        ("{", "unmatched `{`"),
        ("{id:", "unmatched `{`"),
        ("{id:>", "unmatched `{`"),
        ("{a{b}}", "unmatched `{`"),
        ("}", "unmatched `}`"),
        ("{id}}", "unmatched `}`"),
        ("{id:0$}", "width or precision"),
        ("{id:1$}", "width or precision"),
        ("{id:.*}", "width or precision"),
        ("{id:.1$}", "width or precision"),
        ("{a + b}", "is not a placeholder"),
        ("{a.b(1)}", "is not a placeholder"),
        ("{f()}", "is not a placeholder"),
        ("{a?}", "is not a placeholder"),
        ("{a.await}", "is not a placeholder"),
        ("{*a}", "is not a placeholder"),
        ("{&a}", "is not a placeholder"),
        ("{\"a\"}", "is not a placeholder"),
        (r#"{m["a\q"]}"#, "is not a placeholder"),
        (r#"{m[x"a"]}"#, "is not a placeholder"),
        (r#"{m["a]}"#, "unmatched `{`"),
        ("{a.}", "is not a placeholder"),
        ("{a b}", "is not a placeholder"),
        ("{-1}", "is not a placeholder"),
        ("{a/*}", "is not a placeholder"),
        ("{r##\"a\"}", "is not a placeholder"),
    ];
    for (text, reason) in table {
        match read(text) {
            Err(error) => assert!(error.to_string().contains(reason), "{text}: {error}"),
            Ok(_) => panic!("{text} was accepted"),
        }
    }
}

/// An invalid format spec is left for `format!` to report.
#[test]
fn a_wrong_spec_is_passed_to_format() {
    for text in ["{id:5d}", "{id:??}", "{id:.}", "{id:0width$}", "{id:$<5}"] {
        let Ok(Key::Format(literal, ..)) = read(text) else {
            panic!("{text} was not passed to format!");
        };
        assert_eq!(literal.value(), text);
    }
}
