//! Basic authentication with the users of the web configuration.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use farview_config::Secret;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

/// Maximum number of cached results. The cache also contains wrong passwords, so clients could otherwise make it grow without limit.
const MAX_CACHED: usize = 1024;

/// Verifies passwords with bcrypt hashes.
///
/// Computing a bcrypt hash deliberately takes tens of milliseconds of CPU time. Therefore only one is computed at a
/// time, and the results are cached. The cache key is a hash of user, bcrypt hash and password, with a random secret
/// per process, so that the cache does not reveal passwords and a result cannot be used for another user. Unknown users
/// take the same time as known ones.
pub(super) struct Users {
    hashes: BTreeMap<String, Secret>,
    key: [u8; 32],
    cache: Mutex<HashMap<[u8; 32], bool>>,
    hashing: Semaphore,
}

impl Users {
    /// Creates the users of a configuration. An invalid bcrypt hash is an error that names the user.
    pub(super) fn new(hashes: BTreeMap<String, Secret>) -> anyhow::Result<Self> {
        for (user, hash) in &hashes {
            hash.expose()
                .parse::<bcrypt::HashParts>()
                .map_err(|_| anyhow::anyhow!("the password of {user:?} is not a bcrypt hash"))?;
        }
        let mut key = [0; 32];
        rustls::crypto::aws_lc_rs::default_provider()
            .secure_random
            .fill(&mut key)
            .map_err(|_| anyhow::anyhow!("no random bytes"))
            .context("cannot create the key for the password cache")?;
        Ok(Self { hashes, key, cache: Mutex::default(), hashing: Semaphore::new(1) })
    }

    /// Returns whether there are no users, that is, whether authentication is disabled.
    pub(super) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Returns whether an `Authorization` header is valid.
    pub(super) async fn is_authorized(self: &Arc<Self>, header: Option<&str>) -> bool {
        let Some((user, password)) = header.and_then(credentials) else { return false };
        // For an unknown user, the hash of the first user is verified, so that the response takes the same time. The result is ignored.
        let known = self.hashes.get(&user);
        let Some(hash) = known.or_else(|| self.hashes.values().next()) else { return false };
        let verdict = self.verdict(&user, hash, password).await;
        verdict && known.is_some()
    }

    async fn verdict(self: &Arc<Self>, user: &str, hash: &Secret, password: Secret) -> bool {
        let id = self.id(user, hash, &password);
        if let Some(verdict) = self.cache.lock().get(&id) {
            return *verdict;
        }
        let Ok(_hashing) = self.hashing.acquire().await else { return false };
        let hash = hash.clone();
        let work = move || bcrypt::verify(password.expose(), hash.expose()).unwrap_or(false);
        let verdict = tokio::task::spawn_blocking(work).await.unwrap_or(false);
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.retain(|_, verdict| *verdict);
        }
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(id, verdict);
        verdict
    }

    fn id(&self, user: &str, hash: &Secret, password: &Secret) -> [u8; 32] {
        let mut digest = Sha256::new();
        digest.update(self.key);
        for part in [user, hash.expose(), password.expose()] {
            // The length before each part ensures that different parts cannot result in the same input.
            digest.update((part.len() as u64).to_be_bytes());
            digest.update(part);
        }
        digest.finalize().into()
    }
}

/// Parses `Basic base64(user:password)` (RFC 7617).
pub(super) fn credentials(header: &str) -> Option<(String, Secret)> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), Secret::new(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users() -> Arc<Users> {
        let hash = |password| Secret::new(bcrypt::hash(password, 4).unwrap());
        let hashes = BTreeMap::from([("alice".to_owned(), hash("pa:ss")), ("bob".to_owned(), hash("word"))]);
        Arc::new(Users::new(hashes).unwrap())
    }

    fn header(pair: &str) -> String {
        format!("Basic {}", STANDARD.encode(pair))
    }

    #[tokio::test]
    async fn only_valid_credentials_are_accepted() {
        let users = users();
        for _ in 0..2 {
            assert!(users.is_authorized(Some(&header("alice:pa:ss"))).await);
            assert!(users.is_authorized(Some(&header("bob:word").replacen("Basic", "basic", 1))).await);
            for wrong in ["alice:word", "bob:pa:ss", "alice:", "alice", "carol:pa:ss", ":", ""] {
                assert!(!users.is_authorized(Some(&header(wrong))).await, "{wrong}");
            }
            // The hash itself must not be accepted as a password (CVE-2022-46146).
            let hash = users.hashes["alice"].expose().to_owned();
            assert!(!users.is_authorized(Some(&header(&format!("alice:{hash}")))).await);
            for nonsense in ["Basic", "Basic %%%", "Bearer x", ""] {
                assert!(!users.is_authorized(Some(nonsense)).await, "{nonsense}");
            }
            assert!(!users.is_authorized(None).await);
        }
    }

    #[tokio::test]
    async fn the_password_cache_is_bounded() {
        let users = users();
        assert!(users.is_authorized(Some(&header("alice:pa:ss"))).await);
        for i in 0..MAX_CACHED + 10 {
            assert!(!users.is_authorized(Some(&header(&format!("alice:{i}")))).await);
        }
        assert!(users.cache.lock().len() <= MAX_CACHED);
        assert!(users.cache.lock().values().any(|verdict| *verdict), "successful results stay in the cache");
    }

    #[test]
    fn plain_text_passwords_are_rejected() {
        let users = BTreeMap::from([("alice".to_owned(), Secret::new("hunter2"))]);
        let error = Users::new(users).map(|_| ()).unwrap_err().to_string();
        assert_eq!(error, "the password of \"alice\" is not a bcrypt hash");
    }
}
