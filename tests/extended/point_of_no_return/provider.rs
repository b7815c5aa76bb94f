//! The card provider of `examples/card-payments/provider.rs`. It only detects the repeats of a charge with a key.

use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The limit of each card, and the first balance of each customer.
pub(crate) const LIMIT: u32 = 10_000;

/// The id of the payment `customer:key`. If the recipes changed it, a retry during their rollout would charge again.
pub(crate) fn id(payment: &str) -> String {
    hex::encode(&Sha256::digest(payment)[..16])
}

#[derive(Default)]
struct Ledger {
    /// The charges of each id that the provider has seen.
    charges: BTreeMap<String, Vec<u64>>,
    keys: BTreeMap<String, u64>,
    /// Of the first charge of each id.
    cents: BTreeMap<String, u32>,
    last_number: u64,
    held_process: Option<u32>,
    held: BTreeSet<String>,
    /// What a charge gets in place of its answer.
    instead: Option<String>,
    /// The body of the response to every lookup.
    lookup: Option<&'static str>,
    hides_charges: bool,
    declines_all: bool,
}

impl Ledger {
    fn charge(&mut self, id: &str, cents: u32, has_key: bool) -> String {
        let charges = self.charges.entry(id.to_owned()).or_default();
        if cents > LIMIT || self.declines_all {
            return r#""declined""#.to_owned();
        }
        self.cents.entry(id.to_owned()).or_insert(cents);
        self.last_number += 1;
        let mut number = self.last_number;
        if has_key {
            number = *self.keys.entry(id.to_owned()).or_insert(number);
        }
        if number == self.last_number {
            charges.push(number);
        }
        format!(r#"{{"charge":{number}}}"#)
    }
}

pub(crate) struct Provider {
    pub(crate) address: String,
    ledger: watch::Sender<Ledger>,
}

impl Provider {
    pub(crate) async fn start() -> Self {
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
    pub(crate) fn hold(&self, process: Option<u32>) {
        self.ledger.send_modify(|ledger| {
            ledger.held_process = process;
            ledger.held.clear();
        });
    }

    /// Charges are made, but their connections close without an answer.
    pub(crate) fn lose_answers(&self, loses: bool) {
        self.answer_with(loses.then(String::new));
    }

    /// Charges are made, but get this text.
    pub(crate) fn answer_with(&self, text: Option<String>) {
        self.ledger.send_modify(|ledger| ledger.instead = text);
    }

    pub(crate) fn answer_lookups_with(&self, body: &'static str) {
        self.ledger.send_modify(|ledger| ledger.lookup = Some(body));
    }

    /// A lookup finds nothing.
    pub(crate) fn hide_charges(&self, hides: bool) {
        self.ledger
            .send_modify(|ledger| ledger.hides_charges = hides);
    }

    pub(crate) fn decline_all(&self, declines: bool) {
        self.ledger
            .send_modify(|ledger| ledger.declines_all = declines);
    }

    pub(crate) fn expire_keys(&self) {
        self.ledger.send_modify(|ledger| ledger.keys.clear());
    }

    /// The number of payments that wait for their answer.
    pub(crate) fn held(&self) -> usize {
        self.ledger.borrow().held.len()
    }

    pub(crate) async fn until_called(&self, payment: &str) {
        let (mut ledger, id) = (self.ledger.subscribe(), id(payment));
        let called = ledger.wait_for(|ledger| ledger.charges.contains_key(&id));
        called.await.unwrap();
    }

    pub(crate) fn charges(&self, payment: &str) -> Vec<u64> {
        let charges = &self.ledger.borrow().charges;
        charges.get(&id(payment)).cloned().unwrap_or_default()
    }
}

enum Action {
    Find,
    Charge { cents: u32, has_key: bool },
}

struct Request {
    action: Action,
    id: String,
    process: Option<u32>,
}

async fn request(stream: &mut TcpStream) -> io::Result<Request> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
    let after = |text| head.split_once(text)?.1.split_whitespace().next();
    if let Some(id) = after("GET /charges/") {
        return Ok(Request {
            action: Action::Find,
            id: id.to_owned(),
            process: Some(0),
        });
    }
    let mut body = vec![0; after("content-length:").unwrap_or("0").parse().unwrap()];
    stream.read_exact(&mut body).await?;
    let order: serde_json::Value = serde_json::from_slice(&body)?;
    Ok(Request {
        action: Action::Charge {
            cents: order["cents"].as_u64().unwrap().try_into().unwrap(),
            has_key: after("idempotency-key:").is_some(),
        },
        id: order["id"].as_str().unwrap().to_owned(),
        process: after("shop/").unwrap().parse().ok(),
    })
}

pub(crate) fn http(status: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
}

async fn serve(mut stream: TcpStream, ledger: watch::Sender<Ledger>) -> io::Result<()> {
    let request = request(&mut stream).await?;
    let (mut answer, id, process) = (String::new(), &request.id, request.process);
    ledger.send_modify(|ledger| {
        let Action::Charge { cents, has_key } = request.action else {
            if let Some(body) = ledger.lookup {
                answer = http("200 OK", body);
                return;
            }
            let charges = ledger.charges.get(id).filter(|_| !ledger.hides_charges);
            let found = |number| {
                http(
                    "200 OK",
                    &format!(
                        r#"{{"charge":{number},"cents":{},"status":"succeeded"}}"#,
                        ledger.cents[id]
                    ),
                )
            };
            answer = charges
                .and_then(|it| it.first())
                .map_or(http("404 Not Found", ""), found);
            return;
        };
        answer = ledger.charge(id, cents, has_key);
        let status = if answer.contains("declined") {
            "402 Declined"
        } else {
            "200 OK"
        };
        let cents = ledger.cents.get(id).unwrap_or(&0);
        answer = http(
            status,
            &answer.replace('}', &format!(r#","cents":{cents},"status":"succeeded"}}"#)),
        );
        answer = ledger
            .instead
            .clone()
            .unwrap_or(std::mem::take(&mut answer));
        if ledger.held_process == process {
            ledger.held.insert(id.clone());
        }
    });
    let may_answer = |ledger: &Ledger| ledger.held_process != process;
    ledger.subscribe().wait_for(may_answer).await.unwrap();
    stream.write_all(answer.as_bytes()).await
}
