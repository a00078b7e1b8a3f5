//! Length-prefixed frames for openraft's TCP messages and log records: a four-byte length, followed by a value
//! in the postcard format.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

const READ_BUFFER: usize = 256 << 10;
/// The maximum length of a received frame, in bytes. For comparison, a snapshot of the store is about 1 MiB.
const MAX_FRAME: usize = 64 << 20;

/// Serializes `value` as a length-prefixed frame, and appends the frame to `out`.
pub fn encode(value: &impl Serialize, out: &mut Vec<u8>) -> io::Result<()> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    postcard::to_extend(value, out).map_err(io::Error::other)?;
    let length = u32::try_from(out.len() - start - 4).map_err(io::Error::other)?;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Deserializes a value from `bytes`, which must not include the frame's length prefix.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(io::Error::other)
}

/// Sets `TCP_NODELAY` on `stream`, and splits it into a frame reader and a frame writer.
pub fn split(stream: TcpStream) -> io::Result<(Reader, Writer)> {
    stream.set_nodelay(true)?;
    let (read, write) = stream.into_split();
    let reader = Reader { socket: BufReader::with_capacity(READ_BUFFER, read), frame: Vec::new() };
    Ok((reader, Writer { socket: write, frames: Vec::new() }))
}

/// The read half of a TCP connection, which receives frames.
pub struct Reader {
    socket: BufReader<OwnedReadHalf>,
    frame: Vec<u8>,
}

impl Reader {
    /// Reads the next frame from the socket, and deserializes its value.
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

/// The write half of a TCP connection, which sends frames.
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
