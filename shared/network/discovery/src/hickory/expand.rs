//! Expansion of relative names with search domains (`search` and `ndots` in resolv.conf(5)).

/// Returns the absolute names to try, in order. A name with a final dot is already absolute.
pub(super) fn candidates(name: &str, search: &[String], ndots: usize) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.to_owned()];
    }
    let itself = format!("{name}.");
    let within = |domain: &String| match domain.trim_matches('.') {
        // systemd-resolved writes `search .`.
        "" => itself.clone(),
        domain => format!("{name}.{domain}."),
    };
    let first = (name.matches('.').count() >= ndots).then(|| itself.clone());
    let mut all = Vec::new();
    for candidate in first.into_iter().chain(search.iter().map(within)).chain([itself.clone()]) {
        if !all.contains(&candidate) {
            all.push(candidate);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_few_dots_use_search_domains_first() {
        let search = ["mon.svc.cluster.local".to_owned(), "svc.cluster.local.".to_owned()];
        assert_eq!(
            candidates("store.mon", &search, 5),
            ["store.mon.mon.svc.cluster.local.", "store.mon.svc.cluster.local.", "store.mon."]
        );
        assert_eq!(candidates("store.mon", &search, 1)[0], "store.mon.");
        assert_eq!(candidates("store.mon.", &search, 5), ["store.mon."]);
        assert_eq!(candidates("store", &[], 1), ["store."]);
    }

    #[test]
    fn the_root_domain_stands_for_the_name_itself() {
        assert_eq!(candidates("store", &[".".to_owned()], 1), ["store."]);
        assert_eq!(candidates("store", &[".".to_owned(), "a.test".to_owned()], 1), ["store.", "store.a.test."]);
    }
}
