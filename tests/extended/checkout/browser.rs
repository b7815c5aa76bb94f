//! Runs the README's browser code in Node.js. The cases are in `browser.mjs`.

use lock_tests::processes::node_program;
use std::path::Path;
use std::process::Command;

#[test]
fn the_browser_code_shows_a_message_for_every_outcome() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("extended/checkout/browser.mjs");
    let output = Command::new(node_program()).arg(script).output();
    let output =
        output.expect("Node.js is missing: run `scripts/test more recipes`, which installs it");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
