//! Frames: a length of four bytes, followed by a value in the postcard format.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

const READ_BUFFER: usize = 256 << 10;
/// The longest frame. A snapshot of the store has about 1 MiB.
const MAX_FRAME: usize = 64 << 20;

/// Appends the frame of `value` to `out`.
pub fn encode(value: &impl Serialize, out: &mut Vec<u8>) -> io::Result<()> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    postcard::to_io(value, &mut *out).map_err(io::Error::other)?;
    let length = u32::try_from(out.len() - start - 4).map_err(io::Error::other)?;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Decodes a value without its length.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(io::Error::other)
}

/// Turns a connection into its two directions, and sets `TCP_NODELAY`.
pub fn split(stream: TcpStream) -> io::Result<(Reader, Writer)> {
    stream.set_nodelay(true)?;
    let (read, write) = stream.into_split();
    let reader = Reader { socket: BufReader::with_capacity(READ_BUFFER, read), frame: Vec::new() };
    Ok((reader, Writer { socket: write, frames: Vec::new() }))
}

/// The receiving direction of a connection.
pub struct Reader {
    socket: BufReader<OwnedReadHalf>,
    frame: Vec<u8>,
}

impl Reader {
    /// Waits for the next frame.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let length = self.socket.read_u32_le().await? as usize;
        if length > MAX_FRAME {
            return Err(io::Error::other("the frame is too long"));
        }
        self.frame.resize(length, 0);
        self.socket.read_exact(&mut self.frame).await?;
        decode(&self.frame)
    }
}

/// The sending direction of a connection.
pub struct Writer {
    socket: OwnedWriteHalf,
    frames: Vec<u8>,
}

impl Writer {
    /// Sends a frame for each value, all in one write.
    pub async fn send<T: Serialize>(&mut self, values: impl IntoIterator<Item = T>) -> io::Result<()> {
        self.frames.clear();
        values.into_iter().try_for_each(|value| encode(&value, &mut self.frames))?;
        self.socket.write_all(&self.frames).await
    }
}
