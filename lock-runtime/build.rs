//! Generates a constant for each argument of the attribute, so that an editor can explain it on hover. Its text is the
//! first paragraph of the argument's section in the reference.

use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=src/attribute.md");
    let reference = fs::read_to_string("src/attribute.md")?.replace("\r\n", "\n");

    let mut constants = String::new();
    for section in reference.split("\n### `").skip(1) {
        let (name, text) = section
            .split_once("`\n\n")
            .ok_or("a heading in attribute.md is not an argument's name")?;
        let summary = text.split("\n\n").next().unwrap_or(text);
        // A keyword cannot name a constant.
        if name != "crate" {
            writeln!(
                constants,
                "#[doc = {summary:?}]\npub const {name}: () = ();"
            )?;
        }
    }

    let directory = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    Ok(fs::write(directory.join("arguments.rs"), constants)?)
}
