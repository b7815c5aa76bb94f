//! The card provider of `examples/services/shop.rs`. It only detects the repeats of a charge with a key.

use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The limit of each card, and the first balance of each customer.
pub(super) const LIMIT: u32 = 10_000;

/// The id of the payment `customer:key`. If the recipes changed it, a retry during their rollout would charge again.
pub(super) fn id(payment: &str) -> String {
    format!("{:.32x}", Sha256::digest(payment))
}

#[derive(Default)]
struct Ledger {
    /// The charges of each id that the provider has seen.
    charges: BTreeMap<String, Vec<u64>>,
    keys: BTreeMap<String, u64>,
    last_number: u64,
    held_process: Option<u32>,
    held: BTreeSet<String>,
    loses_answers: bool,
}

impl Ledger {
    fn answer(&mut self, action: &str, id: &str, cents: u32) -> String {
        let charges = self.charges.entry(id.to_owned()).or_default();
        if cents > LIMIT {
            return r#""declined""#.to_owned();
        }
        self.last_number += 1;
        let mut number = self.last_number;
        if action == "charge_with_key" {
            number = *self.keys.entry(id.to_owned()).or_insert(number);
        }
        if number == self.last_number {
            charges.push(number);
        }
        if self.loses_answers {
            return String::new();
        }
        format!(r#"{{"charge":{number}}}"#)
    }
}

pub(super) struct Provider {
    pub(super) address: String,
    ledger: watch::Sender<Ledger>,
}

impl Provider {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let ledger = watch::Sender::new(Ledger::default());
        let shared = ledger.clone();
        tokio::spawn(async move {
            loop {
                tokio::spawn(serve(listener.accept().await.unwrap().0, shared.clone()));
            }
        });
        Self { address, ledger }
    }

    /// Charges of this process are made, but get no answer until `hold(None)`.
    pub(super) fn hold(&self, process: Option<u32>) {
        self.ledger.send_modify(|ledger| {
            ledger.held_process = process;
            ledger.held.clear();
        });
    }

    /// Charges are made, but their connections close without an answer.
    pub(super) fn lose_answers(&self, loses: bool) {
        self.ledger
            .send_modify(|ledger| ledger.loses_answers = loses);
    }

    pub(super) fn expire_keys(&self) {
        self.ledger.send_modify(|ledger| ledger.keys.clear());
    }

    /// The number of payments that wait for their answer.
    pub(super) fn held(&self) -> usize {
        self.ledger.borrow().held.len()
    }

    pub(super) async fn until_called(&self, payment: &str) {
        let (mut ledger, id) = (self.ledger.subscribe(), id(payment));
        let called = ledger.wait_for(|ledger| ledger.charges.contains_key(&id));
        called.await.unwrap();
    }

    pub(super) fn charges(&self, payment: &str) -> Vec<u64> {
        let charges = &self.ledger.borrow().charges;
        charges.get(&id(payment)).cloned().unwrap_or_default()
    }
}

async fn serve(mut stream: TcpStream, ledger: watch::Sender<Ledger>) -> io::Result<()> {
    let mut line = String::new();
    BufReader::new(&mut stream).read_line(&mut line).await?;
    let [action, id, cents, process] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        // The process was killed.
        return Ok(());
    };
    let (mut answer, process) = (String::new(), process.parse().ok());
    ledger.send_modify(|ledger| {
        answer = ledger.answer(action, id, cents.parse().unwrap());
        if ledger.held_process == process {
            ledger.held.insert(id.to_owned());
        }
    });
    let may_answer = |ledger: &Ledger| ledger.held_process != process;
    ledger.subscribe().wait_for(may_answer).await.unwrap();
    stream.write_all(answer.as_bytes()).await
}
