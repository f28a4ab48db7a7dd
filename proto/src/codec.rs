//! How messages are put on a stream: as protobuf, and as many as are ready in one write.
//!
//! By default tonic lets go of 32 KiB at a time, which is some twenty pages of items. Each piece takes a system call, and wakes
//! whoever receives it.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// So much leaves, although more is ready.
const PIECE_BYTES: usize = 128 << 10;
/// Messages are written into a buffer of this size, so that it seldom has to grow.
const BUFFER_BYTES: usize = 64 << 10;

/// The codec of all generated services, for messages `T` out and `U` in.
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
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, PIECE_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::default()
    }
}
