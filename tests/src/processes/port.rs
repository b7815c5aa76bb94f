//! Reserves a port for a server that is stopped and started again.

use socket2::{Domain, Socket, Type};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};

/// The ports that were dropped last. They stay reserved until the process ends.
///
/// A dropped manager keeps connecting to its nodes while it repeats releases. If the server of another test got such a
/// port, the manager would mark it as restarted, and it would have no vote.
static RETIRED: Mutex<VecDeque<Socket>> = Mutex::new(VecDeque::new());

/// Each one uses a file descriptor.
const MOST_RETIRED: usize = 256;

/// A loopback port that no other test gets.
///
/// A test kills a server and starts it again on the same port. A proxy closes its listener and opens it again. In
/// between, the kernel could give the port to another test. The socket of this type prevents that: it is bound, but
/// does not listen.
///
/// The socket has `SO_REUSEADDR`, so a server with the same option can use the port too. While no server listens,
/// connections are refused.
#[derive(Debug)]
pub struct ReservedPort {
    number: u16,
    socket: Option<Socket>,
}

impl ReservedPort {
    /// Reserves a free port.
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        Self::bind(0).expect("the kernel has a free loopback port")
    }

    /// Reserves two ports. The number of the second is higher by `distance`.
    pub(crate) fn pair(distance: u16) -> (Self, Self) {
        const TRIES: u32 = 1000;
        let mut refused = Vec::new();
        for _ in 0..TRIES {
            let port = Self::new();
            let higher = port.number.checked_add(distance).map(Self::bind);
            if let Some(Ok(higher)) = higher {
                return (port, higher);
            }
            // These ports stay reserved during the search. Otherwise, the kernel could return them again.
            refused.push(port);
        }
        panic!("no two loopback ports {distance} apart are free");
    }

    fn bind(number: u16) -> std::io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        // `SO_REUSEADDR` is set only after `bind`. So the kernel chooses a port that is not in use at all.
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, number)).into())?;
        socket.set_reuse_address(true)?;
        let number = socket
            .local_addr()?
            .as_socket()
            .map_or(0, |address| address.port());
        Ok(Self {
            number,
            socket: Some(socket),
        })
    }

    /// The number of the port.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// The address of the port.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }
}

impl Drop for ReservedPort {
    fn drop(&mut self) {
        let mut retired = RETIRED.lock().unwrap_or_else(PoisonError::into_inner);
        retired.extend(self.socket.take());
        if retired.len() > MOST_RETIRED {
            retired.pop_front();
        }
    }
}
