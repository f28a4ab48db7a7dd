//! A protobuf codec that batches more ready messages per write than tonic's default.
//!
//! tonic flushes every 32 KiB, about twenty pages of items. Each flush costs a system call and wakes the
//! receiver.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Flush at this size even if more messages are ready.
const FLUSH_BYTES: usize = 128 << 10;
/// Initial capacity of the encoding buffer, large enough that it rarely grows.
const BUFFER_BYTES: usize = 64 << 10;

/// The codec of all generated services. Encodes `T` and decodes `U`.
#[derive(Debug)]
pub(crate) struct Batching<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Batching<T, U> {
    fn default() -> Self {
        Batching(PhantomData)
    }
}

impl<T: Message + Send + 'static, U: Message + Default + Send + 'static> Codec for Batching<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, FLUSH_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::default()
    }
}
