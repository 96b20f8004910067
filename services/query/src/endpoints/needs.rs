//! The endpoints and DNS names that a query service has to reach. It steps aside if its answers lack data that a sibling has.

use super::{Endpoint, Endpoints};
use farview_channels::{Channel, check_health};
use farview_siblings::{Kind, Need, dns_needs};
use futures::future::try_join_all;
use std::collections::HashMap;

impl Endpoints {
    /// Returns a need for each address, and one for each configured name, because siblings may get different addresses for a name.
    /// An endpoint for which a replica answers is no fault.
    pub(super) fn needs(&self, replica_labels: &[String]) -> Vec<Need> {
        let all = self.all();
        let by_address: HashMap<&str, &Endpoint> = all.iter().map(|endpoint| (&*endpoint.address, endpoint)).collect();
        let is_down = |address: &str| by_address.get(address).is_none_or(|endpoint| endpoint.live.is_none());
        let missing =
            self.own_missing(replica_labels).into_iter().filter(|one| !one.replica_answers && is_down(&one.address));
        let missing = missing.filter(|one| one.component != farview_storeapi::SenderInfo::COMPONENT);
        let missing: HashMap<String, String> = missing.map(|one| (one.address, one.problem)).collect();
        // These data belong to a name that has other addresses now, or had other addresses for a sibling.
        let unlisted = missing.iter().filter(|(address, _)| !by_address.contains_key(address.as_str())).min();
        // `addresses` are those of the need, which may include its name.
        let need = |name: &str, addresses: &[String]| {
            let live = addresses.iter().filter_map(|address| by_address.get(address.as_str())?.live.as_ref());
            let channels = Vec::from_iter(live.map(|live| live.channel.clone()));
            let problem = addresses.iter().find_map(|address| missing.get(address));
            let problem = problem.or(unlisted.filter(|_| channels.is_empty()).map(|(_, problem)| problem)).cloned();
            Need::new(Kind::Endpoint, format!("the endpoint {name}"), problem.is_some(), attempt(problem, channels))
        };
        let mut needs = dns_needs(self.configured.discovery());
        needs.extend(all.iter().map(|endpoint| need(&endpoint.address, std::slice::from_ref(&endpoint.address))));
        for status in self.targets().into_iter().filter(|status| status.target.is_dynamic()) {
            let name = status.target.to_string();
            let addresses = Vec::from_iter(status.addresses.iter().map(ToString::to_string).chain([name.clone()]));
            needs.push(need(&name, &addresses));
        }
        needs
    }
}

/// Succeeds if no data are missing, and all endpoints that are in use still answer.
async fn attempt(problem: Option<String>, channels: Vec<Channel>) -> Result<(), String> {
    match problem {
        Some(problem) => Err(problem),
        None if channels.is_empty() => Err("it is not in use".to_owned()),
        None => try_join_all(channels.into_iter().map(check_health)).await.map(drop),
    }
}
