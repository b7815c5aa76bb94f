//! Stands between one process and both its database and its provider, and stops all their traffic at one moment.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// It closes after so many moments. Each request has two: before it arrives, and before its answer arrives.
    Counts(usize),
    Closed,
    /// The connections from before stay silent forever, and new ones work.
    Cut,
}

pub(super) struct Gate {
    state: Arc<watch::Sender<State>>,
    directory: TempDir,
    provider: String,
}

impl Gate {
    pub(super) async fn start(database: PathBuf, provider: String) -> Self {
        let (state, directory) = (Arc::new(watch::Sender::default()), TempDir::new().unwrap());
        let unix =
            UnixListener::bind(directory.path().join(database.file_name().unwrap())).unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, shared) = (tcp.local_addr().unwrap().to_string(), Arc::clone(&state));
        tokio::spawn(async move {
            loop {
                let state = Arc::clone(&shared);
                tokio::select! {
                    Ok((client, _)) = unix.accept() => if let Ok(server) = UnixStream::connect(&database).await {
                        tokio::spawn(pass(client, server, state));
                    },
                    Ok((client, _)) = tcp.accept() => {
                        tokio::spawn(pass(client, TcpStream::connect(&provider).await.unwrap(), state));
                    }
                }
            }
        });
        Self {
            state,
            directory,
            provider: address,
        }
    }

    pub(super) fn variables(&self) -> [(&'static str, String); 3] {
        let socket = self.directory.path().display();
        [
            (
                "DATABASE_URL",
                format!("postgres://tests@localhost/postgres?host={socket}"),
            ),
            ("PROVIDER", self.provider.clone()),
            ("POOL_SIZE", "1".to_owned()),
        ]
    }

    pub(super) fn close_at(&self, moment: usize) {
        self.state.send_replace(State::Counts(moment));
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.state.borrow() == State::Closed
    }

    pub(super) fn open(&self) {
        self.state.send_replace(State::Open);
    }

    pub(super) fn cut(&self) {
        self.state.send_replace(State::Cut);
    }
}

async fn pass(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut server: impl AsyncRead + AsyncWrite + Unpin,
    state: Arc<watch::Sender<State>>,
) -> io::Result<()> {
    let is_after_cut = *state.borrow() == State::Cut;
    let (mut request, mut answer, mut awaits_answer) = (vec![0; 16_384], vec![0; 16_384], false);
    loop {
        let (is_request, read) = tokio::select! {
            read = client.read(&mut request) => (true, read),
            read = server.read(&mut answer) => (false, read),
        };
        // A statement of PostgreSQL begins with a query or with its parameters.
        let begins = |start: &&[u8]| request.starts_with(start);
        let is_moment = if is_request {
            awaits_answer = [&b"Q"[..], b"B", b"POST ", b"GET "].iter().any(begins);
            awaits_answer
        } else {
            std::mem::take(&mut awaits_answer)
        };
        state.send_modify(|state| match state {
            State::Counts(0) if is_moment => *state = State::Closed,
            State::Counts(left) if is_moment => *left -= 1,
            _ => {}
        });
        let passes =
            |state: &State| *state != State::Closed && (*state != State::Cut || is_after_cut);
        drop(state.subscribe().wait_for(passes).await);
        match (is_request, read?) {
            (_, 0) => return Ok(()),
            (true, length) => server.write_all(&request[..length]).await?,
            (false, length) => client.write_all(&answer[..length]).await?,
        }
    }
}
