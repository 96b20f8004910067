//! Reads the shared credentials file of the AWS tools, which `object_store` does not support. An agent may replace its keys at any time.

use farview_config::read_text;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two reads of the file.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ROLE: &str = "role_arn";
/// The keys with which a profile gets its credentials from somewhere else.
const UNSUPPORTED: [&str; 4] = [ROLE, "credential_process", "sso_session", "sso_start_url"];

/// A profile with keys.
#[derive(Debug)]
pub(super) struct Profile {
    path: PathBuf,
    name: String,
    /// The time of the last read, and the last complete keys.
    known: Mutex<(Instant, Arc<AwsCredential>)>,
}

impl Profile {
    /// Returns the profile that the environment names, or the reason why it cannot be used. The names of the variables are in lower case.
    /// With `is_sdk`, the configuration file counts too, as in the SDK of AWS.
    pub(super) fn find(env: &BTreeMap<String, String>, is_sdk: bool) -> Result<Option<Self>, String> {
        let in_home = |file| std::env::var_os("HOME").map(|home| Path::new(&home).join(".aws").join(file));
        let file =
            |variable: &str, usual| env.get(variable).map(PathBuf::from).or_else(|| in_home(usual)).unwrap_or_default();
        let name = env.get("aws_profile").map_or("default", String::as_str).to_owned();
        let paths = [file("aws_shared_credentials_file", "credentials"), file("aws_config_file", "config")];
        let mut with_keys = paths.iter().take(if is_sdk { 2 } else { 1 });
        let found = with_keys.find_map(|path| Some((path.clone(), keys(path, &name)?)));
        // In the SDK, a role takes precedence over the keys of its profile.
        let unsupported: &[&str] = match found {
            Some(_) if is_sdk => &[ROLE],
            None if is_sdk || env.contains_key("aws_profile") => &UNSUPPORTED,
            _ => &[],
        };
        for path in &paths {
            if let Some(key) = section(path, &name).keys().find(|key| unsupported.contains(&key.as_str())) {
                let advice = "use a profile that has only keys, a web identity or the role of the machine";
                return Err(format!(
                    "the profile {name:?} in {} has {key}, which is not supported: {advice}",
                    path.display()
                ));
            }
        }
        Ok(found.map(|(path, keys)| Self { path, name, known: Mutex::new((Instant::now(), keys)) }))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Profile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (read_at, known) = &mut *self.known.lock();
        if read_at.elapsed() >= CHECK_INTERVAL {
            *read_at = Instant::now();
            *known = keys(&self.path, &self.name).unwrap_or_else(|| Arc::clone(known));
        }
        Ok(Arc::clone(known))
    }
}

fn section(path: &Path, wanted: &str) -> BTreeMap<String, String> {
    let mut inside = false;
    let mut found = BTreeMap::new();
    for line in read_text(path).unwrap_or_default().lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']))
    {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            inside = name.trim().trim_start_matches("profile ") == wanted;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| inside) {
            found.insert(key.trim().to_owned(), value.trim().to_owned());
        }
    }
    found
}

fn keys(path: &Path, name: &str) -> Option<Arc<AwsCredential>> {
    let mut found = section(path, name);
    Some(Arc::new(AwsCredential {
        key_id: found.remove("aws_access_key_id")?,
        secret_key: found.remove("aws_secret_access_key")?,
        token: found.remove("aws_session_token"),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_profile_do_not_replace_its_role() {
        let folder = tempfile::tempdir().unwrap();
        let files = [
            ("aws_shared_credentials_file", "[default]\naws_access_key_id=a\naws_secret_access_key=b\n"),
            ("aws_config_file", "[default]\nrole_arn=x\nsource_profile=default\n"),
        ];
        let env = BTreeMap::from(files.map(|(variable, content)| {
            let path = folder.path().join(variable);
            std::fs::write(&path, content).unwrap();
            (variable.to_owned(), path.display().to_string())
        }));
        assert!(Profile::find(&env, true).unwrap_err().contains("role_arn"));
        assert!(Profile::find(&env, false).unwrap().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_profile_follows_its_file_and_keeps_its_keys_while_that_is_empty() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let find = |name| {
            let env = [("aws_shared_credentials_file", path), ("aws_config_file", path), ("aws_profile", name)];
            Profile::find(&env.map(|(name, value)| (name.to_owned(), value.to_owned())).into(), false)
        };
        let text = "[other]\naws_access_key_id=no\n[profile role]\nrole_arn=x\n[default]\n# mine\naws_access_key_id = a\naws_secret_access_key = b=c\n";
        std::fs::write(path, text).unwrap();
        assert!(find("other").unwrap().is_none() && find("role").unwrap_err().contains("role_arn"));
        let profile = find("default").unwrap().unwrap();
        for (content, secret) in [(text, "b=c"), ("", "b=c"), (&text.replace("b=c", "new"), "new")] {
            std::fs::write(path, content).unwrap();
            tokio::time::advance(CHECK_INTERVAL).await;
            let keys = profile.get_credential().await.unwrap();
            assert_eq!([keys.key_id.as_str(), &keys.secret_key], ["a", secret]);
        }
    }
}
