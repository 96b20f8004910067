//! The gRPC method with which a member asks a sibling whether it has the same faults.

use super::decision::Reach;
use farview_channels::Channel;
use farview_facts::SteppedAside;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tonic_prost::ProstCodec;

pub(super) const SERVICE: &str = "farview.Needs";
pub(super) const PATH: &str = "/farview.Needs/Try";

/// The request, as JSON in a `google.protobuf.StringValue`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Question {
    /// Only members of the same group can do each other's work.
    pub(super) group: String,
    /// The instance ID of the member.
    pub(super) from: String,
    /// The needs that the member cannot reach.
    pub(super) needs: BTreeSet<String>,
    /// The member's own results for the faults in the last replies, for a sibling that cannot ask. `None` if it cannot take over.
    pub(super) reach: Option<Reach>,
    /// Set if the member is aside. The sibling tells the doctor, which may not find the member itself.
    pub(super) aside: Option<SteppedAside>,
}

/// The response.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reply {
    /// `None` if the sibling cannot take over: it is not ready, or in another group.
    pub(super) reach: Option<Reach>,
    /// The needs that the sibling cannot reach, whether it is ready or not.
    pub(super) needs: BTreeSet<String>,
}

/// Asks a sibling. Versions without the method fail, and so never count as better off.
pub(super) async fn ask(channel: Channel, question: &Question) -> anyhow::Result<Reply> {
    let request = tonic::Request::new(serde_json::to_string(question)?);
    let path = http::uri::PathAndQuery::from_static(PATH);
    let mut client = tonic::client::Grpc::new(channel);
    let reply = client.unary(request, path, ProstCodec::<String, String>::default()).await?;
    Ok(serde_json::from_str(reply.get_ref())?)
}
