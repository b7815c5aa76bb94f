//! Properties of the parser.

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn parse(text: &str) -> Result<IdempotencyKey, InvalidIdempotencyKey> {
    text.parse()
}

proptest! {
    #[test]
    fn an_accepted_key_is_valid_and_survives_each_round_trip(
        text in "\"{0,3}([\" aA\\\\\t\u{85}é]{0,4}|\\PC{0,40}|é{125}a{3,7})\"{0,3}",
    ) {
        let deserialized = serde_json::from_value(json!(text)).ok();
        prop_assert_eq!(&deserialized, &parse(&text).ok());

        if let Some(key) = deserialized {
            let plain = key.as_str();
            let quoted = format!("\"{plain}\"");
            prop_assert!(text == plain || text == quoted);
            prop_assert!(plain.len() <= 255 && !plain.trim().is_empty());
            prop_assert!(!plain.contains(char::is_control));
            prop_assert_eq!(json!(key), json!(plain));
            prop_assert_eq!(format!("{key:>9} {key:?}"), format!("{plain:>9} {plain:?}"));
            prop_assert_eq!(parse(plain), Ok(key.clone()));
        }
    }

    #[test]
    fn printable_text_is_accepted_unchanged(text in "[kK]([ -~]{0,254}|é{127})") {
        prop_assert_eq!(parse(&text).unwrap().to_string(), text.as_str());
        prop_assert_eq!(parse(&format!("\"{text}\"")), parse(&text));
    }

    #[test]
    fn a_rejection_says_what_to_send_without_the_key(text in "secret(\n|x{250})|\"\"secret\"\"") {
        let message = parse(&text).unwrap_err().to_string();
        prop_assert!(message.contains("random UUID") && !message.contains("secret"));
    }
}
