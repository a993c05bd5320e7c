//! A small blocking client for Valkey's protocol, with a timeout for every operation.

use std::{
    fmt::{self, Write as _},
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use crate::socket::{self, Socket};

/// Maximum length of an array or text. The tests store much less.
const LONGEST: usize = 64 * 1024 * 1024;

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A simple or bulk string.
    Text(String),
    /// An integer.
    Number(i64),
    /// Null.
    Nil,
    /// An array.
    List(Vec<Reply>),
    /// An error.
    Refused(String),
}

impl Reply {
    /// Returns a string or an integer as text.
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text.clone()),
            Self::Number(number) => Some(number.to_string()),
            Self::Nil | Self::List(_) | Self::Refused(_) => None,
        }
    }

    /// Returns the elements of an array, or an empty list for other replies.
    pub fn list(&self) -> &[Self] {
        match self {
            Self::List(list) => list,
            Self::Text(_) | Self::Number(_) | Self::Nil | Self::Refused(_) => &[],
        }
    }

    /// Returns the error in a reply, also inside of an array such as the result of a transaction.
    pub fn refusal(&self) -> Option<&str> {
        match self {
            Self::Refused(why) => Some(why),
            other => other.list().iter().find_map(Self::refusal),
        }
    }

    /// Returns the value of `name` in a flat array of names and values.
    pub fn field(&self, name: &str) -> Option<String> {
        self.list()
            .chunks_exact(2)
            .find(|pair| pair[0].text().as_deref() == Some(name))
            .and_then(|pair| pair[1].text())
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => formatter.write_str(text),
            Self::Number(number) => write!(formatter, "{number}"),
            Self::Nil => formatter.write_str("nothing"),
            Self::List(list) => write!(formatter, "a list of {}", list.len()),
            Self::Refused(reason) => write!(formatter, "refused: {reason}"),
        }
    }
}

/// A connection, with or without TLS.
#[derive(Debug)]
pub struct Wire<S = Socket> {
    stream: BufReader<S>,
}

impl Wire {
    /// Connects and logs in. `timeout` applies to the connection and to each reply.
    pub fn connect(
        address: SocketAddr,
        user: &str,
        password: &str,
        timeout: Duration,
    ) -> io::Result<Self> {
        let stream = socket::connect(address, timeout)?;
        Self::over(stream, user, password, timeout)
    }

    /// Connects without a login.
    pub fn anonymous(address: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(Self {
            stream: BufReader::new(Socket::Plain(stream)),
        })
    }

    /// Changes the timeout of each request and reply.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        let stream = self.stream.get_ref().tcp();
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))
    }

    /// Logs in on an existing connection. `timeout` applies to each reply.
    pub fn over(
        stream: TcpStream,
        user: &str,
        password: &str,
        timeout: Duration,
    ) -> io::Result<Self> {
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        let address = stream.peer_addr()?;
        Self::log_in(Socket::new(stream)?, user, password)
            .map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))
    }
}

impl<S: Read + Write> Wire<S> {
    /// Uses a stream without a login.
    pub fn unnamed(stream: S) -> Self {
        Self {
            stream: BufReader::new(stream),
        }
    }

    /// Logs in on an existing stream, for example one with TLS.
    pub fn log_in(stream: S, user: &str, password: &str) -> io::Result<Self> {
        let mut wire = Self::unnamed(stream);
        match wire.call(&["AUTH", user, password])? {
            Reply::Refused(reason) => Err(io::Error::other(format!(
                "cannot log in as {user}: {reason}"
            ))),
            _ => Ok(wire),
        }
    }

    /// Sends a command and reads its reply.
    pub fn call(&mut self, command: &[&str]) -> io::Result<Reply> {
        self.send(command)?;
        self.receive()
    }

    /// Returns whether the server reports itself as the primary.
    pub fn is_primary(&mut self) -> io::Result<bool> {
        let role = self.call(&["ROLE"])?;
        Ok(role.list().first().and_then(Reply::text).as_deref() == Some("master"))
    }

    /// Sends a command without waiting for its reply.
    pub fn send(&mut self, command: &[&str]) -> io::Result<()> {
        let mut bytes = String::new();
        encode(command, &mut bytes);
        self.stream.get_mut().write_all(bytes.as_bytes())
    }

    /// Sends several commands at once and reads all replies.
    pub fn call_all(&mut self, commands: &[Vec<&str>]) -> io::Result<Vec<Reply>> {
        let mut bytes = String::new();
        for command in commands {
            encode(command, &mut bytes);
        }
        self.stream.get_mut().write_all(bytes.as_bytes())?;
        commands.iter().map(|_| self.receive()).collect()
    }

    /// Reads the next reply.
    pub fn receive(&mut self) -> io::Result<Reply> {
        let mut line = String::new();
        if self.stream.by_ref().take(64 * 1024).read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim_end();
        let (kind, rest) = line.split_at_checked(1).ok_or(io::ErrorKind::InvalidData)?;
        match kind {
            "+" => Ok(Reply::Text(rest.to_owned())),
            "-" => Ok(Reply::Refused(rest.to_owned())),
            ":" => rest.parse().map(Reply::Number).map_err(io::Error::other),
            "$" => match length(rest)? {
                None => Ok(Reply::Nil),
                Some(length) => {
                    let mut bytes = vec![0; length + 2];
                    self.stream.read_exact(&mut bytes)?;
                    bytes.truncate(length);
                    Ok(Reply::Text(String::from_utf8_lossy(&bytes).into_owned()))
                }
            },
            "*" => match length(rest)? {
                None => Ok(Reply::Nil),
                Some(length) => (0..length)
                    .map(|_| self.receive())
                    .collect::<io::Result<_>>()
                    .map(Reply::List),
            },
            _ => Err(io::Error::other(format!("invalid reply: {line}"))),
        }
    }
}

fn encode(command: &[&str], bytes: &mut String) {
    let _ = write!(bytes, "*{}\r\n", command.len());
    for argument in command {
        let _ = write!(bytes, "${}\r\n{argument}\r\n", argument.len());
    }
}

fn length(text: &str) -> io::Result<Option<usize>> {
    if text == "-1" {
        return Ok(None);
    }
    let length = text.parse().map_err(io::Error::other)?;
    if length > LONGEST {
        Err(io::ErrorKind::InvalidData.into())
    } else {
        Ok(Some(length))
    }
}

/// Returns the value of `name` in the reply to `INFO`.
pub fn info_field(info: &str, name: &str) -> Option<String> {
    info.lines()
        .find_map(|line| line.trim_end().strip_prefix(name)?.strip_prefix(':'))
        .map(str::to_owned)
}
