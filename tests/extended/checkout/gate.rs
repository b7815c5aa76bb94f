//! Serves the fake Stripe, records its requests, and holds or fails those of chosen orders.

use super::fake_stripe::{API_KEY, FakeStripe};
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use lock_tests::{DEADLINE, eventually};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;
use tower::ServiceExt;

/// What happens to the next request of one kind: `create`, `confirm`, `retrieve` or `cancel`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    /// It is executed only after `release`, even if its client is gone by then.
    HoldRequest,
    HoldResponse,
    /// It gets a 500, and is not executed.
    FailRequest,
    FailResponse,
    /// It gets a 400 with this error code, and is not executed.
    Reject(&'static str),
    /// It gets this status, and is not executed.
    Status(u16),
    /// `create` also confirms, as a client would that ignored the first rule of the protocol.
    ConfirmAtOnce,
}

#[derive(Default)]
struct Log {
    faults: BTreeMap<(i64, String), Fault>,
    held: BTreeSet<i64>,
    requests: Vec<(i64, String)>,
    orders_of_intents: BTreeMap<String, i64>,
}

#[derive(Clone)]
pub(super) struct Gate {
    pub(super) url: String,
    fake: Router,
    log: watch::Sender<Log>,
}

impl Gate {
    /// The fake sends no webhooks, so that each test decides which ones arrive.
    pub(super) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fake = FakeStripe::new(None);
        let gate = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            fake: fake.api().merge(fake.bank()),
            log: watch::Sender::default(),
        };
        let routes = Router::new().fallback(serve).with_state(gate.clone());
        tokio::spawn(axum::serve(listener, routes).into_future());
        gate
    }

    pub(super) fn plan(&self, order: i64, kind: &str, fault: Fault) {
        self.log.send_modify(|log| {
            log.faults.insert((order, kind.to_owned()), fault);
        });
    }

    pub(super) fn held(&self) -> usize {
        self.log.borrow().held.len()
    }

    pub(super) async fn until_held(&self, order: i64) {
        let is_held = || self.log.borrow().held.contains(&order);
        eventually(4 * DEADLINE, "Stripe has the request", is_held).await;
    }

    pub(super) fn release(&self) {
        self.log.send_modify(|log| log.held.clear());
    }

    pub(super) fn count(&self, order: i64, kind: &str) -> usize {
        let requests = &self.log.borrow().requests;
        let wanted = (order, kind.to_owned());
        requests.iter().filter(|it| **it == wanted).count()
    }

    /// All intents that were ever created for the order, as Stripe has them now.
    pub(super) async fn intents(&self, order: i64) -> Vec<Value> {
        let all = self.log.borrow().orders_of_intents.clone();
        let mut intents = Vec::new();
        for (id, _) in all.iter().filter(|(_, of)| **of == order) {
            let path = format!("/v1/payment_intents/{id}");
            intents.push(self.call("GET", &path, String::new()).await.1);
        }
        intents
    }

    /// The customer ends the challenge with `complete` or `fail`. Returns whether one was pending.
    pub(super) async fn authenticate(&self, reply: &Value, result: &str) -> bool {
        let secret = reply["client_secret"].as_str().unwrap();
        let path = format!("/fake/3ds/{secret}/{result}");
        self.call("POST", &path, String::new()).await.0 == 200
    }

    pub(super) async fn token(&self, card: &str) -> String {
        let path = "/v1/test_helpers/confirmation_tokens";
        let (_, token) = self
            .call("POST", path, format!("payment_method={card}"))
            .await;
        token["id"].as_str().unwrap().to_owned()
    }

    async fn call(&self, method: &str, path: &str, body: String) -> (StatusCode, Value) {
        let request = Request::builder().method(method).uri(path);
        let request = request
            .header("authorization", format!("Bearer {API_KEY}"))
            .header("stripe-version", "2026-12-16.endive");
        self.execute(request.body(Body::from(body)).unwrap()).await
    }

    async fn execute(&self, request: Request) -> (StatusCode, Value) {
        let response = self.fake.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    async fn hold(&self, order: i64) {
        self.log.send_modify(|log| {
            log.held.insert(order);
        });
        let is_released = |log: &Log| !log.held.contains(&order);
        self.log.subscribe().wait_for(is_released).await.unwrap();
    }
}

async fn serve(State(gate): State<Gate>, head: http::request::Parts, mut body: String) -> Response {
    let path: Vec<_> = head.uri.path().split('/').skip(3).collect();
    let (order, kind) = match path[..] {
        [] => {
            let form: BTreeMap<String, String> = serde_urlencoded::from_str(&body).unwrap();
            (form["metadata[order]"].parse().unwrap(), "create")
        }
        [id] => (gate.log.borrow().orders_of_intents[id], "retrieve"),
        [id, kind, ..] => (gate.log.borrow().orders_of_intents[id], kind),
    };
    let mut fault = None;
    gate.log.send_modify(|log| {
        log.requests.push((order, kind.to_owned()));
        fault = log.faults.remove(&(order, kind.to_owned()));
    });
    // A task continues when its client is killed.
    let response = tokio::spawn(async move {
        let error = json!({"error": {"type": "api_error", "message": "Unknown error."}});
        let failure = (StatusCode::INTERNAL_SERVER_ERROR, Json(error));
        match fault {
            Some(Fault::HoldRequest) => gate.hold(order).await,
            Some(Fault::FailRequest) => return failure,
            Some(Fault::Status(status)) => {
                let error = json!({"error": {"type": "invalid_request_error"}});
                return (status.try_into().unwrap(), Json(error));
            }
            Some(Fault::Reject(code)) => {
                let error = json!({"error": {"type": "invalid_request_error", "code": code}});
                return (StatusCode::BAD_REQUEST, Json(error));
            }
            Some(Fault::ConfirmAtOnce) => body += "&confirm=true&payment_method=pm_card_visa",
            _ => {}
        }
        let (status, intent) = gate.execute(Request::from_parts(head, body.into())).await;
        if let Some(id) = intent["id"].as_str() {
            gate.log.send_modify(|log| {
                log.orders_of_intents.insert(id.to_owned(), order);
            });
        }
        match fault {
            Some(Fault::HoldResponse) => gate.hold(order).await,
            Some(Fault::FailResponse) => return failure,
            _ => {}
        }
        (status, Json(intent))
    });
    response.await.unwrap().into_response()
}
