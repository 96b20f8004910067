//! The faults and changes that happen to an installation.

use crate::bucket::{Fault, Line};
use crate::compactors::choose_retention;
use crate::notices::Subject;
use crate::server::{Flags, Server};
use crate::service::{HTTP, Service};
use crate::world::{CLUSTERS, LONGEST_FAULT, World};
use crate::{DAY, HOUR, MINUTE};
use farview_block::inventory::garbage::Policy;
use farview_block::{BlockKind, Inventory, MarkFile, NoCompactMark, change};
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};

impl World {
    /// Lets a random event happen. Returns its description, or `None` if it does not apply to the installation.
    pub(crate) async fn event(&mut self) -> anyhow::Result<Option<String>> {
        let shortest = if self.random.random() { 1_000 } else { HOUR };
        let duration = self.duration(shortest, LONGEST_FAULT).min(self.end + DAY - self.now());
        let event = match self.random.random_range(0..14) {
            0..5 => self.change_server(duration).await,
            5..7 => Some(self.break_lines(duration)),
            7 => self.scale_servers().await,
            8 => Some(self.change_compactors(duration)),
            9..11 => Some(self.change_members(Subject::Stores, duration).await),
            11 => Some(self.change_members(Subject::Receivers, duration).await),
            12 => Some(self.change_queries(duration).await?),
            _ => self.use_tools().await?,
        };
        Ok(event.map(|text| format!("{text} ({} min)", duration / MINUTE)))
    }

    async fn change_server(&mut self, duration: i64) -> Option<String> {
        let now = self.now();
        let random = &mut self.random;
        let server = self.servers.iter_mut().filter(|server| server.service.is_some()).choose(random)?;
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
                server.relabel();
                self.recent_faults.add_relabelled(&server.record.replica, self.site.clock.uptime());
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
                self.site.network.cut(server.service.as_ref()?.ip, duration);
                "is unreachable"
            }
        };
        Some(format!("{} {event}", server.record.replica))
    }

    async fn scale_servers(&mut self) -> Option<String> {
        let cluster = *CLUSTERS.choose(&mut self.random)?;
        let number = self.servers.len();
        let members = self.servers.iter_mut().filter(|server| server.record.cluster == cluster && !server.is_removed());
        let members: Vec<&mut Server> = members.collect();
        if members.len() == 1 {
            self.servers.push(Server::new(&self.site, cluster, number, 0, &mut self.random));
            return Some(format!("r{number} is added to {cluster}"));
        }
        let server = members.into_iter().filter(|server| server.service.is_some()).choose(&mut self.random)?;
        server.stop(i64::MAX).await;
        server.lose_disk(0);
        Some(format!("{} is removed", server.record.replica))
    }

    fn break_lines(&mut self, duration: i64) -> String {
        let faults =
            [Fault::Down, Fault::Slow(self.duration(100, MINUTE)), Fault::Breaks(self.random.random_range(0..30))];
        let fault = *faults.choose(&mut self.random).unwrap();
        let servers = self.servers.iter().map(|server| (server.record.replica.clone(), &server.line));
        let compactors = self.compactors.members.iter().map(|member| ("a compactor".to_owned(), &member.line));
        let services = self.services.stores.iter().chain(&self.services.receivers).map(|it| (it.address(), &it.line));
        let share = if self.random.random_bool(0.2) { 1.0 } else { 0.4 };
        let chosen = servers.chain(compactors).chain(services).filter(|_| self.random.random_bool(share));
        let names: Vec<String> = chosen.inspect(|(_, line)| line.fail(fault, duration)).map(|(name, _)| name).collect();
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

    /// Changes the stores or the receivers.
    async fn change_members(&mut self, subject: Subject, duration: i64) -> String {
        let is_store = subject == Subject::Stores;
        let fewest = if is_store && !self.services.has_shards { 1 } else { 2 };
        let members = if is_store { &mut self.services.stores } else { &mut self.services.receivers };
        let at = self.random.random_range(0..members.len());
        let change = self.random.random_range(0..3);
        let name = format!("{} {}", if is_store { "store" } else { "receiver" }, members[at].address());
        if change == 2 {
            self.site.network.cut(members[at].ip, duration);
            return format!("{name} is unreachable");
        }
        let mut earlier = None;
        if change == 1 || members.len() > fewest {
            let member = members.remove(at);
            self.note_departure(subject.clone(), &member);
            if change == 0 {
                return format!("{name} is removed");
            }
            earlier = self.random.random::<bool>().then_some(member);
        }
        let members = if is_store {
            self.services.add_store(earlier).await;
            &self.services.stores
        } else {
            self.services.add_receiver(earlier).await;
            &self.services.receivers
        };
        let new = members.last().unwrap();
        self.recent_faults.add(subject, new, self.site.clock.uptime());
        format!("{name} {} {}", if change == 0 { "is joined by" } else { "restarts as" }, new.address())
    }

    fn note_departure(&mut self, subject: Subject, member: &Service) {
        let uptime = self.site.clock.uptime();
        if self.recent_faults.has(&subject, uptime) || self.recent_faults.has_other(&subject, member, uptime) {
            self.recent_faults.undeclared.push((subject.clone(), member.address()));
        }
        self.recent_faults.add(subject, member, uptime);
    }

    async fn change_queries(&mut self, duration: i64) -> anyhow::Result<String> {
        match self.random.random_range(0..5) {
            0..2 => {
                self.confirm_removals().await?;
                return Ok("the removed endpoints are declared gone".to_owned());
            }
            2 => {
                let query = self.services.queries.choose(&mut self.random).unwrap();
                self.site.network.cut(query.ip, duration);
                return Ok(format!("query service {} is unreachable", query.address()));
            }
            _ => {}
        }
        // A query service that starts without a sibling cannot know the endpoints that have left. A rollout waits for the new pod.
        if self.services.queries.iter().all(Service::is_impaired) {
            return Ok("the rollout of the query services waits".to_owned());
        }
        self.services.add_query().await;
        let new = self.services.queries.last().unwrap();
        let text = format!("query service {} starts", new.address());
        self.recent_faults.add(Subject::Queries, new, self.site.clock.uptime());
        self.settle().await?;
        if self.services.queries.len() > 2 || self.random.random() {
            let old = self.services.queries.remove(0);
            self.note_departure(Subject::Queries, &old);
        }
        Ok(text)
    }

    /// Declares the endpoints gone for good for which the manual requires it.
    pub(crate) async fn confirm_removals(&mut self) -> anyhow::Result<()> {
        let queries = || self.services.queries.iter().chain([&self.services.global]);
        // A service refuses addresses that it does not miss, and those of a name without any available endpoint.
        let is_postponed = async |address: &str| {
            let mut is_postponed = false;
            for query in queries() {
                let response =
                    query.call(HTTP, &format!("POST /api/v1/endpoints/gone?address={address}"), "", &[]).await?;
                is_postponed |= String::from_utf8(response.body)?.contains("has no available endpoint");
            }
            anyhow::Ok(is_postponed)
        };
        for server in self.servers.iter_mut().filter(|server| server.is_removed() || server.is_reachable()) {
            for address in std::mem::take(&mut server.undeclared) {
                server.undeclared.extend(is_postponed(&address).await?.then_some(address));
            }
        }
        for (subject, address) in std::mem::take(&mut self.recent_faults.undeclared) {
            self.recent_faults.undeclared.extend(is_postponed(&address).await?.then_some((subject, address)));
        }
        Ok(())
    }

    /// Does what `farview tools bucket cleanup` or `mark` does.
    async fn use_tools(&mut self) -> anyhow::Result<Option<String>> {
        let bucket = Line::new(&self.site.storage).bucket();
        let fetched = self.blocks().await;
        if self.random.random() {
            let policy = Policy {
                now: self.now(),
                delete_delay: 2 * DAY,
                consistency_delay: 30 * MINUTE,
                is_expired: &|_| false,
            };
            for garbage in Inventory::read(&bucket).await?.garbage(BlockKind::Series, policy).garbage {
                change::delete(&bucket, &garbage).await?;
            }
            return Ok(Some("the bucket is cleaned up by hand".to_owned()));
        }
        let live =
            fetched.blocks.iter().filter(|(_, block)| block.deletion.is_none() && block.meta.stats.num_series > 0);
        let Some((&id, _)) = live.rev().nth(self.random.random_range(0..20)) else { return Ok(None) };
        let details = String::new();
        let reason = "manual".to_owned();
        let mark = NoCompactMark { id, version: 1, details, no_compact_time: self.now() / 1_000, reason };
        bucket.put(&format!("{id}/{}", NoCompactMark::NAME), serde_json::to_vec(&mark)?.into()).await?;
        Ok(Some(format!("block {id} is excluded from compaction")))
    }
}
