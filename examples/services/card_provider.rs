//! Stands for a card provider, so that you can try the services. It accepts each charge, and prints it.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail};

/// Like a real provider, it does not keep its keys forever.
const MAX_KEYS: usize = 100_000;

#[derive(Default)]
struct Provider {
    last_number: u64,
    /// The oldest key is first.
    keys: VecDeque<(String, u64)>,
}

impl Provider {
    fn answer(&mut self, mut stream: TcpStream) -> Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut line = String::new();
        BufReader::new(&stream).take(1024).read_line(&mut line)?;
        let [action, id, cents, _process] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            bail!("not a request: {line:?}");
        };
        let number = match action {
            "charge" => self.charge(id, cents),
            "charge_with_key" => self.charge_once(id, cents),
            _ => bail!("unknown action: {action}"),
        };
        Ok(write!(stream, r#"{{"charge":{number}}}"#)?)
    }

    fn charge(&mut self, id: &str, cents: &str) -> u64 {
        self.last_number += 1;
        let number = self.last_number;
        println!("charge {number}: {cents} cents for {id}");
        number
    }

    fn charge_once(&mut self, key: &str, cents: &str) -> u64 {
        if let Some((_, number)) = self.keys.iter().find(|(known, _)| known == key) {
            return *number;
        }
        if self.keys.len() == MAX_KEYS {
            self.keys.pop_front();
        }
        let number = self.charge(key, cents);
        self.keys.push_back((key.to_owned(), number));
        number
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
