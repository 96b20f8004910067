//! tonic codecs for the hand-written frame encoding.

use crate::frame::LabelFormat;
use crate::{DecodedFrame, Frame};
use bytes::{Buf, BufMut, BytesMut};
use farview_proto::thanos::SeriesRequest;
use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// Server side of `Store/Series`: decodes requests and encodes frames.
#[derive(Debug, Clone, Copy, Default)]
pub struct SeriesServerCodec(pub LabelFormat);

/// Client side of `Store/Series`: encodes requests and decodes frames.
#[derive(Debug, Clone, Copy, Default)]
pub struct SeriesClientCodec;

/// Encodes [`Frame`]s.
#[derive(Debug, Default)]
pub struct FrameEncoder {
    format: LabelFormat,
    scratch: BytesMut,
}

/// Decodes [`DecodedFrame`]s.
#[derive(Debug, Clone, Copy, Default)]
pub struct FrameDecoder;

/// Encodes requests.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestEncoder;

/// Decodes requests.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestDecoder;

impl Codec for SeriesServerCodec {
    type Encode = Frame;
    type Decode = SeriesRequest;
    type Encoder = FrameEncoder;
    type Decoder = RequestDecoder;

    fn encoder(&mut self) -> FrameEncoder {
        FrameEncoder { format: self.0, scratch: BytesMut::new() }
    }

    fn decoder(&mut self) -> RequestDecoder {
        RequestDecoder
    }
}

impl Codec for SeriesClientCodec {
    type Encode = SeriesRequest;
    type Decode = DecodedFrame;
    type Encoder = RequestEncoder;
    type Decoder = FrameDecoder;

    fn encoder(&mut self) -> RequestEncoder {
        RequestEncoder
    }

    fn decoder(&mut self) -> FrameDecoder {
        FrameDecoder
    }
}

impl Encoder for FrameEncoder {
    type Item = Frame;
    type Error = Status;

    fn encode(&mut self, frame: Frame, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        self.scratch.clear();
        frame.encode(self.format, &mut self.scratch);
        out.reserve(self.scratch.len());
        out.put_slice(&self.scratch);
        Ok(())
    }
}

impl Decoder for FrameDecoder {
    type Item = DecodedFrame;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<DecodedFrame>, Status> {
        let frame = buf.copy_to_bytes(buf.remaining());
        DecodedFrame::decode(frame).map(Some).map_err(|error| Status::data_loss(error.to_string()))
    }
}

impl Encoder for RequestEncoder {
    type Item = SeriesRequest;
    type Error = Status;

    fn encode(&mut self, request: SeriesRequest, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        request.encode(out).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for RequestDecoder {
    type Item = SeriesRequest;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<SeriesRequest>, Status> {
        SeriesRequest::decode(buf)
            .map(Some)
            .map_err(|error| Status::invalid_argument(format!("malformed SeriesRequest: {error}")))
    }
}
