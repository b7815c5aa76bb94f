//! The child process in the tests of the recorder.

use lock_tests::Recorder;
use std::io::{BufRead, Lines, StdinLock, stdin};

fn main() {
    let input = stdin().lock().lines();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["visit", record, place, owner] => visit(input, record, place, owner),
        ref other => panic!("unknown arguments: {other:?}"),
    }
}

/// Enters the place, and leaves it at the next line of input.
fn visit(mut input: Lines<StdinLock<'_>>, record: &str, place: &str, owner: &str) {
    let inside = Recorder::open(record).enter(place, owner);
    println!("inside");
    input.next();
    inside.step("woke up");
    drop(inside);
    println!("outside");
}
