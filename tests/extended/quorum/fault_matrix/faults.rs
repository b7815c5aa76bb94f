//! The table of all faults. Each row is tested in every phase, and appears in `docs/design/faults.md`.

use crate::quorum::fault_matrix::fake_server::Response;
use crate::quorum::fault_matrix::fault::Outcome::{
    Busy, Expired, NoQuorum, NotOwner, NotStarted, Taken, Unreachable, Works,
};
use crate::quorum::fault_matrix::fault::{
    Fault, FaultKind, NODE_TIMEOUT, Outcomes, Phase, Reasons, Recovery,
};
use crate::quorum::fault_matrix::test_case;
use lock_tests::Mode;
use lock_tests::version::acquire_command;
use std::time::Duration;

/// Creates the list of faults, and one test for each fault in each phase. `heavy` is for faults that use much CPU time.
macro_rules! faults {
    (
        light { $($name:ident: $fault:expr,)+ }
        heavy { $($heavy:ident: $heavy_fault:expr,)+ }
    ) => {
        pub(crate) static FAULTS: &[(&str, Fault)] = &[
            $((stringify!($name), $fault),)+
            $((stringify!($heavy), $heavy_fault),)+
        ];

        $(test_each_phase!($name);)+

        mod heavy {
            $(test_each_phase!($heavy);)+
        }
    };
}

macro_rules! test_each_phase {
    ($name:ident) => {
        mod $name {
            // This does not compile if a phase has no test.
            const _: () = assert!($crate::quorum::fault_matrix::fault::Phase::ALL.len() == 5);

            test_each_phase!($name:
                connecting Connecting, acquiring Acquiring, waiting Waiting, holding Holding, releasing Releasing);
        }
    };
    ($name:ident: $($test:ident $phase:ident),+) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
            async fn $test() {
                use $crate::quorum::fault_matrix::{fault::Phase, faults::run};
                run(stringify!($name), Phase::$phase).await;
            }
        )+
    };
}

async fn run(name: &str, phase: Phase) {
    let found = FAULTS.iter().find(|(fault, _)| *fault == name);
    let (name, fault) = found.expect("the fault is not in the list");
    test_case::run(name, fault, phase).await;
}

fn delayed(by: Duration) -> Mode {
    Mode::Delay {
        requests: by / 2,
        answers: by / 2,
    }
}

/// Cuts the connection after the request that matters in this phase.
fn cut_after_request(phase: Phase) -> Mode {
    let command = match phase {
        Phase::Connecting => "INFO",
        Phase::Acquiring | Phase::Waiting => acquire_command(),
        Phase::Holding | Phase::Releasing => "EVALSHA",
    };
    Mode::CutAfter {
        word: command.to_uppercase(),
        times: usize::MAX,
    }
}

fn cut_once(phase: Phase) -> Mode {
    let command = match phase {
        Phase::Connecting | Phase::Acquiring | Phase::Waiting => acquire_command(),
        Phase::Holding | Phase::Releasing => "EVALSHA",
    };
    Mode::CutAfter {
        word: command.to_uppercase(),
        times: 1,
    }
}

const NO_ANSWER: Reasons = Reasons {
    new: &["no answer to the handshake in 2s", "no answer in 500ms"],
    connected: &["no answer in 500ms"],
    later: &[
        "no answer to an earlier request",
        "no answer to the handshake in 2s",
        "no answer in 500ms",
        "not connected yet",
    ],
};

const NOT_REDIS: &str = "the answer is not from a Redis server";

/// A renewal writes a deleted key again, but a release fails.
const KEY_DELETED: Outcomes = Outcomes {
    releasing: NotOwner,
    ..Outcomes::WORKS
};

faults! {
    light {
        refused: Fault::new(
            "no program listens on the port",
            FaultKind::Network(|_| Mode::Refuse),
            Outcomes::OUTAGE,
            Reasons::always(&["no connection: Connection refused", "connection closed"]),
        ),
        blackholed: Fault::new(
            "the network drops everything in both directions",
            FaultKind::Network(|_| Mode::Blackhole),
            Outcomes::OUTAGE,
            NO_ANSWER,
        ),
        answers_lost: Fault::new(
            "requests arrive, but answers do not",
            FaultKind::Network(|_| Mode::DropAnswers),
            Outcomes::OUTAGE,
            NO_ANSWER,
        ),
        half_open: Fault::new(
            "a router dropped the open connections, but new ones work",
            FaultKind::ForgetConnections,
            Outcomes { connecting: Works, ..Outcomes::OUTAGE },
            NO_ANSWER,
        ).recovery(Recovery::AfterSilence),
        unreachable: Fault::new(
            "a firewall drops all packets to the server",
            FaultKind::DropPackets,
            Outcomes::OUTAGE,
            Reasons::always(&[
                "not connected yet",
                "no connection in 2s",
                "no connection: Connection refused",
                "connection closed",
            ]),
        ),
        unknown_name: Fault::new(
            "the host name is unknown",
            FaultKind::UnknownName,
            Outcomes { holding: NotStarted, releasing: NotStarted, ..Outcomes::all(NoQuorum) },
            Reasons::always(&[
                "no connection: failed to lookup address information",
                "no connection in 2s",
                "not connected yet",
            ]),
        ).recovery(Recovery::NewUrl),
        tls_url: Fault::new(
            "a `rediss://` URL for a port without TLS",
            FaultKind::TlsUrl,
            Outcomes { holding: NotStarted, releasing: NotStarted, ..Outcomes::all(NoQuorum) },
            Reasons::always(&[
                "no answer to the TLS handshake within 2s; the server hangs, or the port is one without TLS",
                "the port is one without TLS",
                "not connected yet",
            ]),
        ).recovery(Recovery::NewUrl),
        slow_within: Fault::new(
            "latency of 0.6 × `node_timeout`",
            FaultKind::Network(|_| delayed(NODE_TIMEOUT * 6 / 10)),
            Outcomes::WORKS,
            Reasons::NONE,
        ),
        slow_beyond: Fault::new(
            "latency of 1.4 × `node_timeout`",
            FaultKind::Network(|_| delayed(NODE_TIMEOUT * 14 / 10)),
            Outcomes {
                // A late renewal still counts.
                holding: Works,
                ..Outcomes::OUTAGE
            },
            NO_ANSWER,
        ),
        cut: Fault::new(
            "the connection breaks after each request, so its answer is lost",
            FaultKind::Network(cut_after_request),
            Outcomes::OUTAGE,
            Reasons::always(&["connection closed", "Connection reset by peer"]),
        ),
        cut_once: Fault::new(
            "the connection breaks during one request, but new ones work",
            FaultKind::Network(cut_once),
            Outcomes {
                // The release is repeated in the background.
                releasing: Unreachable,
                ..Outcomes::WORKS
            },
            Reasons::always(&["connection closed", "Connection reset by peer"]),
        ),
        reset: Fault::new(
            "open connections are reset, but new ones work",
            FaultKind::ResetConnections,
            Outcomes::WORKS,
            Reasons::NONE,
        ),
        clients_killed: Fault::new(
            "`CLIENT KILL TYPE normal`",
            FaultKind::KillClients,
            Outcomes::WORKS,
            Reasons::NONE,
        ),
        killed: Fault::new(
            "the server dies, and later comes back without its data",
            FaultKind::Kill,
            Outcomes::OUTAGE,
            Reasons::always(&["connection closed", "Connection reset by peer", "Connection refused"]),
        ).recovery(Recovery::AfterMaxTtl),
        restarted: Fault::new(
            "the server restarts at once, without its data",
            FaultKind::Restart,
            Outcomes { holding: Expired, releasing: NotOwner, ..Outcomes::all(NoQuorum) },
            Reasons::always(&["restarted or promoted recently, counts again in"]),
        ).single_node(KEY_DELETED).recovery(Recovery::AfterMaxTtl),
        stopped: Fault::new(
            "the server is paused (`SIGSTOP`)",
            FaultKind::Stop,
            Outcomes::OUTAGE,
            NO_ANSWER,
        ),
        writes_paused: Fault::new(
            "`CLIENT PAUSE … WRITE`, as during a failover",
            FaultKind::PauseWrites,
            Outcomes::OUTAGE,
            NO_ANSWER,
        ),
        loading: Fault::new(
            "the server loads its data",
            FaultKind::LoadData,
            Outcomes::OUTAGE,
            Reasons::always(&["LOADING"]),
        ).reasons_redis_6(NO_ANSWER),
        saves_fail: Fault::new(
            "`BGSAVE` fails, with `stop-writes-on-bgsave-error`",
            FaultKind::FailingSave,
            Outcomes::OUTAGE,
            Reasons::always(&["MISCONF"]),
        ),
        out_of_memory: Fault::new(
            "`maxmemory` is reached, with `noeviction`",
            FaultKind::FullMemory,
            Outcomes { holding: Works, releasing: Works, ..Outcomes::OUTAGE },
            Reasons::always(&["OOM"]),
        ),
        read_only: Fault::new(
            "the server becomes a replica, and later a primary again",
            FaultKind::Replica,
            Outcomes::OUTAGE,
            Reasons {
                new: &["it is a replica"],
                connected: &["READONLY", "it is a replica", "not connected yet", "connection closed"],
                later: &["it is a replica"],
            },
        ).recovery(Recovery::AfterMaxTtl),
        no_password_given: Fault::new(
            "the server requires a password, but the URL has none",
            FaultKind::PasswordRequired,
            Outcomes::OUTAGE,
            Reasons::always(&["NOAUTH"]),
        ).recovery(Recovery::AfterPause),
        wrong_password: Fault::new(
            "the password was changed, and open connections were closed",
            FaultKind::PasswordChanged,
            Outcomes::OUTAGE,
            Reasons::always(&["WRONGPASS"]),
        ).recovery(Recovery::AfterPause),
        no_scripting: Fault::new(
            "the user may not run scripts (`-@scripting`)",
            FaultKind::Permissions(&["-@scripting"]),
            // A connected manager acquires without a script. It needs one only to renew and to release.
            Outcomes { connecting: NoQuorum, holding: Expired, releasing: Unreachable, ..Outcomes::WORKS },
            Reasons::always(&["NOPERM"]),
        ).redis_6(Outcomes::OUTAGE),
        no_tracking: Fault::new(
            "the user may not use `CLIENT TRACKING`",
            FaultKind::Permissions(&["-client"]),
            Outcomes::WORKS,
            Reasons::NONE,
        ),
        no_info: Fault::new(
            "the user may not ask for `INFO`, and its risks are accepted",
            FaultKind::Permissions(&["-info"]),
            Outcomes::WORKS,
            Reasons::NONE,
        ),
        other_prefix: Fault::new(
            "the user may not use keys with this prefix",
            FaultKind::Permissions(&["resetkeys", "~other:*"]),
            Outcomes::OUTAGE,
            Reasons::always(&["NOPERM"]),
        ),
        foreign_type: Fault::new(
            "an application's list is under the key",
            FaultKind::ForeignType,
            Outcomes::OUTAGE,
            Reasons::always(&["WRONGTYPE"]),
        ),
        overwritten: Fault::new(
            "another client's value is under the key",
            FaultKind::Overwritten,
            Outcomes { holding: Taken, releasing: NotOwner, ..Outcomes::all(Busy) },
            Reasons::NONE,
        ),
        deleted: Fault::new(
            "the key is deleted manually (**not safe**, see above)",
            FaultKind::Deleted,
            KEY_DELETED,
            Reasons::NONE,
        ),
        evicted: Fault::new(
            "the key is evicted, with `allkeys-lru` (**not safe**, see above)",
            FaultKind::Evict,
            KEY_DELETED,
            Reasons::NONE,
        ),
        flushed: Fault::new(
            "`FLUSHALL` (**not safe**, see above)",
            FaultKind::FlushAll,
            KEY_DELETED,
            Reasons::NONE,
        ),
        scripts_flushed: Fault::new(
            "`SCRIPT FLUSH`",
            FaultKind::ScriptFlush,
            Outcomes::WORKS,
            Reasons::NONE,
        ),
        full_of_clients: Fault::new(
            "`maxclients` is reached",
            FaultKind::TooManyClients,
            Outcomes::OUTAGE,
            Reasons::always(&["ERR max number of clients reached", "connection closed"]),
        ),
        tls_port: Fault::new(
            "a `redis://` URL for a port with TLS",
            FaultKind::TlsPort,
            Outcomes::OUTAGE,
            Reasons::always(&["connection closed without an answer; a proxy may have no server behind it, or the port may be one for TLS"]),
        ),
        not_redis_text: Fault::new(
            "a web server listens on the port",
            FaultKind::FakeServer(Response::Http),
            Outcomes::OUTAGE,
            Reasons::always(&[NOT_REDIS]),
        ),
        not_redis_binary: Fault::new(
            "a program answers with random bytes",
            FaultKind::FakeServer(Response::Binary),
            Outcomes::OUTAGE,
            Reasons::always(&[NOT_REDIS]),
        ),
        not_redis_echo: Fault::new(
            "a program answers with what it received",
            FaultKind::FakeServer(Response::Echo),
            Outcomes::OUTAGE,
            Reasons::always(&[NOT_REDIS]),
        ),
    }
    heavy {
        endless_script: Fault::new(
            "an endless script blocks the server",
            FaultKind::EndlessScript,
            Outcomes::OUTAGE,
            Reasons::always(&["BUSY"]),
        ),
    }
}
