//! A minimal Redis client. It shows each network error, because there is no library in between.

use crate::harness::SILENCE;
use lock_tests::{DEADLINE, Proxy};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    pub(crate) fn connect(port: u16) -> std::io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(DEADLINE))?;
        Ok(Self(BufReader::new(stream)))
    }

    pub(crate) fn to(proxy: &Proxy) -> Self {
        Self::connect(proxy.port()).expect("the proxy listens")
    }

    pub(crate) fn send(&mut self, words: &[&str]) {
        let arguments = words
            .iter()
            .map(|word| format!("${}\r\n{word}\r\n", word.len()));
        let request = format!("*{}\r\n{}", words.len(), arguments.collect::<String>());
        self.0
            .get_mut()
            .write_all(request.as_bytes())
            .expect("the request is sent");
    }

    pub(crate) fn answer(&mut self) -> std::io::Result<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }

    pub(crate) fn ask(&mut self, words: &[&str]) -> std::io::Result<String> {
        self.send(words);
        self.answer()
    }

    pub(crate) fn is_silent(&mut self) -> bool {
        self.0
            .get_ref()
            .set_read_timeout(Some(SILENCE))
            .expect("the timeout is valid");
        let outcome = self.0.read(&mut [0]).map_err(|error| error.kind());
        self.0
            .get_ref()
            .set_read_timeout(Some(DEADLINE))
            .expect("the timeout is valid");
        matches!(outcome, Err(ErrorKind::WouldBlock | ErrorKind::TimedOut))
    }

    pub(crate) fn is_reset(&mut self) -> bool {
        self.answer()
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
    }
}
