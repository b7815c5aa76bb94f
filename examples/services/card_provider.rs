//! Stands for a card provider, so that you can try the services. It accepts each charge, and prints it.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail};

/// Like a real provider, it does not keep its keys forever.
const MAX_KEYS: usize = 100_000;

#[derive(Default)]
struct Provider {
    last_number: u64,
    keys: HashMap<String, u64>,
}

impl Provider {
    fn answer(&mut self, mut stream: TcpStream) -> Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut line = String::new();
        BufReader::new(&stream).take(1024).read_line(&mut line)?;
        let [action, id, cents, _process] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            bail!("not a request: {line:?}");
        };
        self.last_number += 1;
        let mut number = self.last_number;
        if action == "charge_with_key" {
            if self.keys.len() == MAX_KEYS {
                self.keys.clear();
            }
            number = *self.keys.entry(id.to_owned()).or_insert(number);
        }
        if action != "number" && number == self.last_number {
            println!("charge {number}: {cents} cents for {id}");
        }
        Ok(write!(stream, r#"{{"charge":{number}}}"#)?)
    }
}

fn main() -> Result<()> {
    let address = std::env::var("PROVIDER").context("set the variable PROVIDER")?;
    let listener = TcpListener::bind(&address)?;
    println!("listening on {address}");
    let mut provider = Provider::default();
    for stream in listener.incoming() {
        if let Err(error) = provider.answer(stream?) {
            eprintln!("request failed: {error:#}");
        }
    }
    Ok(())
}
