//! Packets and text queries over one connection.
//!
//! mysql_async 0.37 cannot replace this module and `login`, because it takes neither a rustls
//! configuration nor an open stream. Its own verifier cannot pin a server's certificate, and with
//! today's rustls it cannot check the CA without the host name, as `ssl-mode=required` does.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use mysql_common::constants::Command;
use mysql_common::io::ParseBuf;
use mysql_common::proto::MySerialize;
use mysql_common::proto::codec::PacketCodec;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::error::Failure;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The rows of a `SELECT`, in which `NULL` is empty, or the number of rows that have changed.
#[derive(Default)]
pub(crate) struct Reply {
    pub(crate) rows: Vec<Vec<String>>,
    pub(crate) changed: u64,
    /// The argument of `LAST_INSERT_ID` in an `UPDATE`, or 0.
    pub(crate) insert_id: u64,
}

pub(crate) struct Wire {
    pub(crate) stream: Box<dyn Stream>,
    /// The `server_id` that the login has read. `None` if the server needs no recovery pause.
    pub(crate) server_id: Option<u32>,
    codec: PacketCodec,
    input: BytesMut,
}

pub(crate) fn unexpected() -> io::Error {
    io::Error::other("invalid MySQL packet")
}

impl Wire {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            server_id: None,
            codec: PacketCodec::default(),
            input: BytesMut::new(),
        }
    }

    pub(crate) fn has_unread_data(&self) -> bool {
        !self.input.is_empty()
    }

    pub(crate) async fn read(&mut self) -> Result<Vec<u8>, Failure> {
        let mut packet = Vec::new();
        while !self
            .codec
            .decode(&mut self.input, &mut packet)
            .map_err(|_| unexpected())?
        {
            self.input.reserve(4096);
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::Error::other("the server has closed the connection").into());
            }
        }
        match packet[..] {
            [0xff, low, high, ..] => Err(Failure::Refused(u16::from_le_bytes([low, high]))),
            _ => Ok(packet),
        }
    }

    pub(crate) async fn write(&mut self, mut packet: &[u8]) -> io::Result<()> {
        let mut output = BytesMut::new();
        self.codec
            .encode(&mut packet, &mut output)
            .map_err(io::Error::other)?;
        self.stream.write_all(&output).await?;
        self.stream.flush().await
    }

    pub(crate) async fn send(&mut self, message: impl MySerialize) -> io::Result<()> {
        let mut packet = Vec::new();
        message.serialize(&mut packet);
        self.write(&packet).await
    }

    async fn command(&mut self, command: Command, text: &str) -> io::Result<()> {
        self.codec.reset_seq_id();
        self.write(&[&[command as u8], text.as_bytes()].concat())
            .await
    }

    /// Sends `COM_QUIT` within `limit`. Otherwise the server logs an aborted connection.
    pub(crate) async fn quit(mut self, limit: Duration) {
        let _ = timeout(limit, self.command(Command::COM_QUIT, "")).await;
    }

    pub(crate) async fn query(&mut self, text: &str) -> Result<Reply, Failure> {
        self.start_query(text).await?;
        self.reply().await
    }

    pub(crate) async fn start_query(&mut self, text: &str) -> Result<(), Failure> {
        Ok(self.command(Command::COM_QUERY, text).await?)
    }

    pub(crate) async fn reply(&mut self) -> Result<Reply, Failure> {
        let mut reply = Reply::default();
        if let [0, rest @ ..] = &self.read().await?[..] {
            let mut fields = ParseBuf(rest);
            let mut number = || fields.checked_eat_lenenc_int().ok_or_else(unexpected);
            (reply.changed, reply.insert_id) = (number()?, number()?);
            return Ok(reply);
        }
        // The definitions of the columns.
        while self.read_item().await?.is_some() {}
        while let Some(row) = self.read_item().await? {
            let (mut row, mut cells) = (ParseBuf(&row), Vec::new());
            while !row.is_empty() {
                let cell = row.checked_eat_lenenc_str().ok_or_else(unexpected)?;
                cells.push(String::from_utf8_lossy(cell).into_owned());
            }
            reply.rows.push(cells);
        }
        Ok(reply)
    }

    /// `None` at the end of a list.
    async fn read_item(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        Ok(Some(self.read().await?).filter(|it| it.first() != Some(&0xfe) || it.len() >= 9))
    }
}
