//! The faults and changes that happen to an installation.

use crate::bucket::{Fault, Line};
use crate::compactors::choose_retention;
use crate::query::Query;
use crate::server::{Flags, Server};
use crate::store::Store;
use crate::world::{CLUSTERS, LONGEST_FAULT, World};
use crate::{DAY, HOUR, MINUTE};
use farview_block::{DeletionDelays, MarkFile, NoCompactMark, deletable, delete};
use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};
use std::collections::BTreeSet;

impl World {
    /// Lets a random event happen. Returns its description, or `None` if it does not apply to the installation.
    pub(crate) async fn event(&mut self) -> anyhow::Result<Option<String>> {
        let shortest = if self.random.random() { 1_000 } else { HOUR };
        let duration = self.duration(shortest, LONGEST_FAULT);
        let event = match self.random.random_range(0..12) {
            0..5 => self.change_server(duration).await,
            5..7 => Some(self.break_lines(duration)),
            7 => self.scale_servers().await,
            8 => Some(self.change_compactors(duration)),
            9 => Some(self.change_stores(duration).await),
            10 => Some(self.change_queries()),
            _ => self.use_tools().await?,
        };
        Ok(event.map(|text| format!("{text} ({} min)", duration / MINUTE)))
    }

    async fn change_server(&mut self, duration: i64) -> Option<String> {
        let (now, random) = (self.now(), &mut self.random);
        let server = self.servers.iter_mut().filter(|server| server.is_running()).choose(random)?;
        let event = match random.random_range(0..20) {
            0..4 => {
                server.stop(duration).await;
                "restarts"
            }
            4..6 => {
                server.stop(duration).await;
                server.lose_disk(random.random());
                "restarts without its disk"
            }
            6 => {
                server.stop(duration).await;
                server.lose_state_file();
                "restarts without its state file"
            }
            7 => {
                server.stop(duration).await;
                server.flags = Flags::choose(random);
                "restarts with other flags"
            }
            8 => {
                server.generation += 1;
                if !server.is_reachable() {
                    server.addresses_with_old_labels = server.addresses().collect();
                }
                "gets other external labels"
            }
            9..15 if !server.accepts_late => return None,
            9..13 => {
                server.delayed_until = now + duration;
                "gets samples late"
            }
            13..15 => {
                server.repeat(duration.min(4 * DAY));
                "gets samples again"
            }
            15..17 => {
                let sign = if server.clock_error == 0 { *[-1, 1].choose(random)? } else { 0 };
                server.clock_error = sign * duration.min(3 * DAY);
                ["has a slow clock", "has the right time", "has a fast clock"][(sign + 1) as usize]
            }
            _ => {
                server.unreachable_until = now + duration;
                "is unreachable"
            }
        };
        Some(format!("{} {event}", server.replica))
    }

    async fn scale_servers(&mut self) -> Option<String> {
        let (cluster, number) = (*CLUSTERS.choose(&mut self.random)?, self.servers.len());
        let members = self.servers.iter_mut().filter(|server| server.cluster == cluster && !server.is_removed());
        let members: Vec<&mut Server> = members.collect();
        if members.len() == 1 {
            self.servers.push(Server::new(&self.storage, cluster, number, 0, &mut self.random));
            return Some(format!("r{number} is added to {cluster}"));
        }
        let server = members.into_iter().filter(|server| server.is_running()).choose(&mut self.random)?;
        server.stop(i64::MAX).await;
        server.lose_disk(0);
        Some(format!("{} is removed", server.replica))
    }

    fn break_lines(&mut self, duration: i64) -> String {
        let faults =
            [Fault::Down, Fault::Slow(self.duration(100, MINUTE)), Fault::Breaks(self.random.random_range(0..30))];
        let fault = *faults.choose(&mut self.random).unwrap();
        let servers = self.servers.iter().map(|server| (server.replica.as_str(), &server.line));
        let compactors = self.compactors.members.iter().map(|member| ("a compactor", &member.line));
        let stores = self.stores.iter().map(|store| (store.address.as_str(), &store.line));
        let share = if self.random.random_bool(0.2) { 1.0 } else { 0.4 };
        let chosen = servers.chain(compactors).chain(stores).filter(|_| self.random.random_bool(share));
        let names: Vec<&str> = chosen.inspect(|(_, line)| line.fail(fault, duration)).map(|(name, _)| name).collect();
        format!("lines of {}: {fault:?}", names.join(", "))
    }

    fn change_compactors(&mut self, duration: i64) -> String {
        self.compactors.start(0);
        self.compactors_from = self.compactors_from.max(self.now() + duration);
        match self.random.random_range(0..30) {
            0 => self.compactors.deduplicates = true,
            1..8 => self.compactors.retention = choose_retention(&mut self.random),
            _ => {}
        }
        let hours = self.compactors.retention.map(|period| period / HOUR);
        format!("compactors restart with retention {hours:?} h and deduplication {}", self.compactors.deduplicates)
    }

    async fn change_stores(&mut self, duration: i64) -> String {
        let at = self.random.random_range(0..self.stores.len());
        let address = self.stores[at].address.clone();
        let change = self.random.random_range(0..3);
        if change < 2 && self.stores_differ().await {
            self.differing_stores.push(address.clone());
        }
        match change {
            0 if self.stores.len() == 1 => {
                self.stores.push(Store::start(&self.storage, None));
                "a store is added".to_owned()
            }
            0 => format!("{} is removed", self.stores.remove(at).address),
            1 => {
                let earlier = Some(self.stores.remove(at)).filter(|_| self.random.random());
                self.stores.push(Store::start(&self.storage, earlier));
                format!("{address} restarts")
            }
            _ => {
                self.stores[at].unreachable_until = self.now() + duration;
                format!("{address} is unreachable")
            }
        }
    }

    /// Returns whether query services may know different blocks of the stores, because one of them cannot list the bucket
    /// or is unreachable.
    async fn stores_differ(&self) -> bool {
        let mut identities = BTreeSet::new();
        for store in &self.stores {
            identities.insert(store.process.info().await.map(|info| info.data_identity));
        }
        identities.len() > 1 || self.stores.iter().any(|store| store.unreachable_until > self.now())
    }

    fn change_queries(&mut self) -> String {
        if self.random.random() {
            self.confirm_removals();
            return "the removed servers are declared gone".to_owned();
        }
        self.queries.push(Query::start(self.queries.last(), self.storage.time()));
        if self.queries.len() > 2 || self.random.random() {
            self.queries.remove(0);
        }
        "a query service starts".to_owned()
    }

    /// Declares the endpoints gone for good for which the manual requires it.
    pub(crate) fn confirm_removals(&mut self) {
        let servers = self.servers.iter().filter(|server| server.is_removed()).flat_map(Server::addresses);
        let returned = self.servers.iter().filter(|server| server.is_reachable());
        let relabelled = returned.flat_map(|server| &server.addresses_with_old_labels);
        for address in servers.chain(relabelled.chain(&self.differing_stores).cloned()) {
            self.queries.iter_mut().for_each(|query| query.forget(&address, &self.storage));
        }
    }

    /// Does what `farview tools bucket cleanup` or `mark` does.
    async fn use_tools(&mut self) -> anyhow::Result<Option<String>> {
        let (bucket, fetched) = (Line::new(&self.storage).bucket(), self.blocks().await);
        if self.random.random() {
            let delays = DeletionDelays { marked: 2 * DAY, consistency: 30 * MINUTE };
            for (id, _) in deletable(&fetched, self.now(), delays) {
                delete(&bucket, id).await?;
            }
            return Ok(Some("the bucket is cleaned up by hand".to_owned()));
        }
        let live =
            fetched.blocks.iter().filter(|(_, block)| block.deletion.is_none() && block.meta.stats.num_series > 0);
        let Some((&id, _)) = live.rev().nth(self.random.random_range(0..20)) else { return Ok(None) };
        let (details, reason) = (String::new(), "manual".to_owned());
        let mark = NoCompactMark { id, version: 1, details, no_compact_time: self.now() / 1_000, reason };
        bucket.put(&format!("{id}/{}", NoCompactMark::NAME), serde_json::to_vec(&mark)?.into()).await?;
        Ok(Some(format!("block {id} is excluded from compaction")))
    }
}
