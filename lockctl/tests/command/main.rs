//! Tests of the program `lockctl`. They are in this package, because Cargo only builds a program for its own tests.
#![cfg(test)]

mod admin;
mod faults;
mod list;
mod permits;
mod run;
mod site;
mod storm;
mod terminal;
mod usage;
