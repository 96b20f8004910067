//! Relabelling, like Prometheus' `relabel_configs`: rules that change label sets or drop them.

use crate::pattern::{PatternError, Template, compile};
use crate::{Labels, LabelsBuilder};
use md5::{Digest, Md5};
use regex_syntax::hir::literal::{ExtractKind, Extractor};
use serde::Deserialize;

/// Action of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RelabelAction {
    /// Writes the replacement to the target label if the pattern matches the source.
    Replace,
    /// Drops label sets whose source the pattern does not match.
    Keep,
    /// Drops label sets whose source the pattern matches.
    Drop,
    /// Drops label sets whose source is not equal to the value of the target label.
    KeepEqual,
    /// Drops label sets whose source is equal to the value of the target label.
    DropEqual,
    /// Writes the hash of the source modulo a number to the target label.
    HashMod,
    /// Copies labels whose name matches the pattern to the name in the replacement.
    LabelMap,
    /// Removes labels whose name matches the pattern.
    LabelDrop,
    /// Removes labels whose name does not match the pattern.
    LabelKeep,
    /// Writes the source in lower case to the target label.
    Lowercase,
    /// Writes the source in upper case to the target label.
    Uppercase,
}

const ACTIONS: [(&str, RelabelAction); 11] = [
    ("replace", RelabelAction::Replace),
    ("keep", RelabelAction::Keep),
    ("drop", RelabelAction::Drop),
    ("keepequal", RelabelAction::KeepEqual),
    ("dropequal", RelabelAction::DropEqual),
    ("hashmod", RelabelAction::HashMod),
    ("labelmap", RelabelAction::LabelMap),
    ("labeldrop", RelabelAction::LabelDrop),
    ("labelkeep", RelabelAction::LabelKeep),
    ("lowercase", RelabelAction::Lowercase),
    ("uppercase", RelabelAction::Uppercase),
];

impl RelabelAction {
    /// Returns the name of the action in configurations.
    pub fn as_str(self) -> &'static str {
        ACTIONS.iter().find(|(_, action)| *action == self).map_or("", |(name, _)| name)
    }
}

/// An error in a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RelabelError {
    /// The action does not exist.
    #[error("unknown relabel action {0:?}")]
    UnknownAction(String),
    /// A field that the action requires is not set.
    #[error("relabel configuration for {action} action requires '{field}' value")]
    Missing {
        /// The action.
        action: &'static str,
        /// The required field.
        field: &'static str,
    },
    /// The rule has fields that the action does not support.
    #[error("{action} action requires only {fields}, and no other fields")]
    TooMany {
        /// The action.
        action: &'static str,
        /// The supported fields.
        fields: &'static str,
    },
    /// The action changes labels, but only rules that select label sets are allowed.
    #[error("relabel action {0} does not select label sets; use keep, drop or hashmod")]
    ChoosesNothing(&'static str),
    /// The pattern is not valid.
    #[error("relabel configuration has an invalid regex: {0}")]
    Regex(#[from] PatternError),
}

impl RelabelError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> crate::ErrorKind {
        match self {
            Self::Regex(error) => error.kind(),
            _ => crate::ErrorKind::Invalid,
        }
    }
}

/// The fields of a rule in a configuration, with Prometheus' defaults for missing ones.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RuleFields {
    source_labels: Vec<String>,
    separator: String,
    target_label: String,
    regex: String,
    modulus: u64,
    replacement: String,
    action: String,
}

impl Default for RuleFields {
    fn default() -> Self {
        Self {
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            target_label: String::new(),
            regex: "(.*)".to_owned(),
            modulus: 0,
            replacement: "$1".to_owned(),
            action: "replace".to_owned(),
        }
    }
}

/// A validated and compiled rule.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "RuleFields")]
pub struct RelabelConfig {
    action: RelabelAction,
    source_labels: Vec<String>,
    separator: String,
    target_label: String,
    target: Template,
    regex: regex::Regex,
    modulus: u64,
    replacement: Template,
    replacement_text: String,
    /// Whether target label and replacement are independent of the match, so that they need not be expanded.
    constant: bool,
}

impl RelabelConfig {
    /// Returns whether it may give a series another metric name.
    pub fn may_rename(&self) -> bool {
        let sets_name = self.target_label == crate::METRIC_NAME || self.target_label.contains('$');
        sets_name || self.action == RelabelAction::LabelMap
    }

    /// Returns false if the pattern cannot match any series of a metric, because its source begins or ends with the name.
    fn may_match_metric(&self, metric: &str) -> bool {
        let Ok(pattern) = regex_syntax::parse(self.regex.as_str()) else { return true };
        let fits = |label: Option<&String>, kind: ExtractKind, agrees: &dyn Fn(&[u8]) -> bool| {
            let is_name = self.action == RelabelAction::Replace && label.is_some_and(|name| name == crate::METRIC_NAME);
            let ends = Extractor::new().kind(kind).extract(&pattern);
            !is_name || ends.literals().is_none_or(|all| all.iter().any(|literal| agrees(literal.as_bytes())))
        };
        let start = format!("{metric}{}", self.separator).into_bytes();
        let end = format!("{}{metric}", self.separator).into_bytes();
        let sources = &self.source_labels;
        fits(sources.first(), ExtractKind::Prefix, &|literal| literal.starts_with(&start) || start.starts_with(literal))
            && fits(sources.last(), ExtractKind::Suffix, &|literal| literal.ends_with(&end) || end.ends_with(literal))
    }
}

/// Returns whether rules may give a series of `metric` the name `name` because of its other labels.
pub fn may_name_by_labels(rules: &[RelabelConfig], metric: &str, name: &str) -> bool {
    let naming = || rules.iter().filter(|rule| rule.may_rename());
    let may_give = |rule: &RelabelConfig| match rule.action {
        RelabelAction::Replace => rule.replacement.may_give(name),
        RelabelAction::Lowercase | RelabelAction::Uppercase => true,
        RelabelAction::LabelMap => rule.replacement_text == crate::METRIC_NAME,
        _ => false,
    };
    let reads_only_name = |rule: &&RelabelConfig| {
        rule.action != RelabelAction::LabelMap && rule.source_labels.iter().all(|label| label == crate::METRIC_NAME)
    };
    // After the first rule that may apply, the name is unknown.
    let does_not_apply = |rule: &&RelabelConfig| !rule.may_match_metric(metric);
    naming().any(may_give) && naming().skip_while(does_not_apply).skip_while(reads_only_name).any(may_give)
}

impl TryFrom<RuleFields> for RelabelConfig {
    type Error = RelabelError;

    fn try_from(written: RuleFields) -> Result<Self, RelabelError> {
        let lower = written.action.to_lowercase();
        let action = ACTIONS
            .iter()
            .find(|(name, _)| *name == lower)
            .map(|(_, action)| *action)
            .ok_or_else(|| RelabelError::UnknownAction(written.action.clone()))?;
        check(action, &written)?;
        let regex = compile(&written.regex)?;
        let constant = written.regex == RuleFields::default().regex
            && !written.target_label.contains('$')
            && !written.replacement.contains('$');
        Ok(Self {
            action,
            target: Template::parse(&written.target_label, &regex),
            replacement: Template::parse(&written.replacement, &regex),
            regex,
            source_labels: written.source_labels,
            separator: written.separator,
            target_label: written.target_label,
            modulus: written.modulus,
            replacement_text: written.replacement,
            constant,
        })
    }
}

fn check(action: RelabelAction, written: &RuleFields) -> Result<(), RelabelError> {
    use RelabelAction::{DropEqual, HashMod, KeepEqual, LabelDrop, LabelKeep, LabelMap, Lowercase, Replace, Uppercase};
    let missing = |field| Err(RelabelError::Missing { action: action.as_str(), field });
    let too_many = |fields| Err(RelabelError::TooMany { action: action.as_str(), fields });
    let default = RuleFields { action: written.action.clone(), ..RuleFields::default() };
    let needs_target = matches!(action, Replace | HashMod | Lowercase | Uppercase | KeepEqual | DropEqual);
    if action == HashMod && written.modulus == 0 {
        return missing("modulus");
    }
    if needs_target && written.target_label.is_empty() {
        return missing("target_label");
    }
    if action == LabelMap && written.replacement.is_empty() {
        return missing("replacement");
    }
    let known = match action {
        KeepEqual | DropEqual => RuleFields {
            source_labels: written.source_labels.clone(),
            target_label: written.target_label.clone(),
            separator: written.separator.clone(),
            ..default
        },
        LabelDrop | LabelKeep => RuleFields { regex: written.regex.clone(), ..default },
        _ => return Ok(()),
    };
    if known == *written {
        return Ok(());
    }
    too_many(if matches!(action, LabelDrop | LabelKeep) { "'regex'" } else { "'source_labels' and 'target_label'" })
}

impl RelabelConfig {
    /// Returns the label that it sets. It is empty for actions such as `keep`.
    pub fn target_label(&self) -> &str {
        &self.target_label
    }

    fn is_hash(&self) -> bool {
        matches!(self.action, RelabelAction::HashMod)
    }

    /// Returns whether a label is one of its `source_labels`.
    pub fn reads(&self, label: &str) -> bool {
        self.source_labels.iter().any(|name| name == label)
    }

    /// Returns a rule for which these `source_labels` are always empty.
    #[must_use]
    pub fn ignoring(&self, labels: &[String]) -> Self {
        let names = self.source_labels.iter().map(|name| if labels.contains(name) { "" } else { name });
        Self { source_labels: names.map(str::to_owned).collect(), ..self.clone() }
    }

    /// Returns the action of the rule.
    pub fn action(&self) -> RelabelAction {
        self.action
    }

    /// Returns an upper bound for the size of the labels after this rule, in bytes.
    pub fn max_result_bytes(&self, labels: &Labels) -> usize {
        let texts = [&self.target_label, &self.replacement_text];
        // A letter in another case can have three times as many bytes.
        let copies = 3 + texts.iter().map(|text| text.matches('$').count()).sum::<usize>();
        let size = labels.size_bytes();
        let fixed = texts.iter().map(|text| text.len() + 8).sum::<usize>();
        if self.action == RelabelAction::LabelMap {
            return size.saturating_mul(copies).saturating_add(labels.len() * fixed);
        }
        let source = self.source_labels.iter().map(|name| labels.get(name).map_or(0, str::len) + self.separator.len());
        source.sum::<usize>().saturating_mul(copies).saturating_add(size + fixed)
    }

    /// Applies the rule. Returns false if the label set is dropped.
    fn apply(&self, labels: &mut LabelsBuilder) -> bool {
        let source = self
            .source_labels
            .iter()
            .map(|label| labels.get(label).unwrap_or(""))
            .collect::<Vec<_>>()
            .join(&self.separator);
        match self.action {
            RelabelAction::Keep => return self.regex.is_match(&source),
            RelabelAction::Drop => return !self.regex.is_match(&source),
            RelabelAction::KeepEqual => return labels.get(&self.target_label).unwrap_or("") == source,
            RelabelAction::DropEqual => return labels.get(&self.target_label).unwrap_or("") != source,
            RelabelAction::Replace => self.replace(&source, labels),
            RelabelAction::Lowercase => {
                labels.set(&self.target_label, &source.to_lowercase());
            }
            RelabelAction::Uppercase => {
                labels.set(&self.target_label, &source.to_uppercase());
            }
            RelabelAction::HashMod => {
                labels.set(&self.target_label, &(hash(&source) % self.modulus.max(1)).to_string());
            }
            RelabelAction::LabelMap => self.map(labels),
            RelabelAction::LabelDrop => labels.retain(|name| !self.regex.is_match(name)),
            RelabelAction::LabelKeep => labels.retain(|name| self.regex.is_match(name)),
        }
        true
    }

    fn replace(&self, source: &str, labels: &mut LabelsBuilder) {
        if self.constant {
            labels.set(&self.target_label, &self.replacement_text);
            return;
        }
        let Some(found) = self.regex.captures(source) else { return };
        let target = self.target.expand(&found);
        if !target.is_empty() {
            labels.set(&target, &self.replacement.expand(&found));
        }
    }

    fn map(&self, labels: &mut LabelsBuilder) {
        let mapped: Vec<_> = labels
            .iter()
            .filter_map(|(name, value)| Some((self.replacement.expand(&self.regex.captures(name)?), value.to_owned())))
            .collect();
        for (name, value) in mapped.iter().filter(|(name, _)| !name.is_empty()) {
            labels.set(name, value);
        }
    }
}

/// Returns the last eight bytes of the MD5 sum, so that the shards are the same as with Prometheus' `hashmod`.
fn hash(text: &str) -> u64 {
    Md5::digest(text).iter().skip(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

/// Checks that rules only select label sets, as Thanos requires for `--selector.relabel-config`.
///
/// # Errors
/// [`RelabelError::ChoosesNothing`] if a rule changes labels.
pub fn only_choose(rules: &[RelabelConfig]) -> Result<(), RelabelError> {
    use RelabelAction::{Drop, HashMod, Keep};
    match rules.iter().find(|rule| !matches!(rule.action, Keep | Drop | HashMod)) {
        Some(rule) => Err(RelabelError::ChoosesNothing(rule.action.as_str())),
        None => Ok(()),
    }
}

/// The part of all label sets that rules select by a `hashmod`.
#[derive(Debug, Clone)]
pub struct HashSelection {
    /// The number of possible results.
    pub modulus: u64,
    /// The results that are kept.
    pub kept: Vec<u64>,
    /// A text that is equal for all selections which divide the same label sets by the same hash.
    pub group: String,
    /// The rules that all of them have in common. They may have a hash of other labels.
    pub common: Vec<RelabelConfig>,
    rule: RelabelConfig,
}

impl HashSelection {
    /// Returns the result of the `hashmod` for a label set.
    pub fn shard_of(&self, labels: &Labels) -> u64 {
        let values = self.rule.source_labels.iter().map(|name| labels.get(name).unwrap_or_default());
        hash(&Vec::from_iter(values).join(&self.rule.separator)) % self.modulus.max(1)
    }
}

/// Returns the selection, if rules select label sets by one hash that includes this label.
pub fn hash_shard(rules: &[RelabelConfig], label: &str) -> Option<HashSelection> {
    const MAX_MODULUS: u64 = 1_024;
    let mut hashes = rules.iter().enumerate().filter(|(_, rule)| rule.is_hash() && rule.reads(label));
    let (at, hash) = hashes.next().filter(|(_, rule)| rule.modulus <= MAX_MODULUS && hashes.next().is_none())?;
    let target = hash.target_label.as_str();
    // A later hash may use the same target label.
    let end = (at + 1..rules.len()).find(|later| rules[*later].is_hash() && rules[*later].target_label == target);
    let mut common = rules.to_vec();
    let filters = Vec::from_iter(common.extract_if(at + 1..end.unwrap_or(rules.len()), |rule| rule.reads(target)));
    // With further labels in a filter, the kept results depend on the label set.
    if filters.iter().any(|rule| rule.source_labels.len() > 1) {
        return None;
    }
    common.retain(|rule| !rule.reads(label));
    let is_kept = |result: &u64| relabel(&Labels::from_pairs([(target, result.to_string())]), &filters).is_some();
    let group = common.iter().chain((hash.source_labels.len() > 1).then_some(hash)).map(ToString::to_string);
    Some(HashSelection {
        modulus: hash.modulus,
        kept: (0..hash.modulus).filter(is_kept).collect(),
        group: Vec::from_iter(group).join(", "),
        common,
        rule: hash.clone(),
    })
}

/// Returns the first source label of each `hashmod`.
pub fn hashed_labels(rules: &[RelabelConfig]) -> impl Iterator<Item = &str> {
    rules.iter().filter(|rule| rule.is_hash()).filter_map(|rule| Some(rule.source_labels.first()?.as_str()))
}

/// Returns the rules that read neither a label nor the result of a `hashmod`.
pub fn rules_beside_hashes(rules: &[RelabelConfig], label: &str) -> Vec<RelabelConfig> {
    let divides =
        |name: &String| name == label || rules.iter().any(|rule| rule.is_hash() && rule.target_label == *name);
    rules.iter().filter(|rule| !rule.is_hash() && !rule.source_labels.iter().any(divides)).cloned().collect()
}

impl std::fmt::Display for RelabelConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {} {}", self.action, self.source_labels.join(&self.separator), self.regex)
    }
}

/// Applies the rules in order. Returns `None` if one of them drops the label set.
pub fn relabel(labels: &Labels, rules: &[RelabelConfig]) -> Option<Labels> {
    let mut builder = LabelsBuilder::new(labels);
    rules.iter().all(|rule| rule.apply(&mut builder)).then(|| builder.build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_depend_on_labels_fit_a_replacement() {
        let rename = |sources: &str, replacement: &str| {
            let fields = r#""regex": "(.+);(.+)", "target_label": "__name__""#;
            rule(&format!(r#"{{"source_labels": [{sources}], {fields}, "replacement": "{replacement}"}}"#))
        };
        let by_name = rename(r#""__name__""#, "new_$1");
        let by_team = rename(r#""__name__", "team""#, "x:${2}_of_${1}s");
        let names = ["x:a_of_errors", "x:a_errors", "a_of_errors", "x:a_of_error", "new_a"];
        let fit = |rules: &[RelabelConfig]| names.map(|name| may_name_by_labels(rules, "errors", name));
        assert_eq!(fit(&[by_name.clone(), by_team.clone()]), [true, false, false, false, false]);
        assert_eq!(fit(&[by_team, by_name]), [true, false, false, false, true]);
        assert_eq!(fit(&[rename(r#""team""#, "new_a")]), [false, false, false, false, true]);
        for (sources, regex) in [(r#""__name__", "team""#, "err(ors)?;.+"), (r#""team", "__name__""#, ".+;err(ors)?")] {
            let fields = r#""target_label": "__name__", "replacement": "new""#;
            let rules = [rule(&format!(r#"{{"source_labels": [{sources}], "regex": "{regex}", {fields}}}"#))];
            let metrics = ["errors", "err", "error", "twice:errors"];
            assert_eq!(metrics.map(|metric| may_name_by_labels(&rules, metric, "new")), [true, true, false, false]);
        }
    }

    #[test]
    fn the_shards_of_a_selector_are_found() {
        let rules = [
            rule(r#"{"action": "hashmod", "source_labels": ["id", "tenant"], "target_label": "shard", "modulus": 3}"#),
            rule(r#"{"action": "keep", "source_labels": ["cluster"], "regex": "east"}"#),
            rule(r#"{"action": "drop", "source_labels": ["shard"], "regex": "1"}"#),
        ];
        assert!(hash_shard(&rules, "cluster").is_none());
        let selection = hash_shard(&rules, "id").unwrap();
        assert_eq!((selection.modulus, &selection.kept[..]), (3, &[0, 2][..]));
        for id in 0..20 {
            let labels = Labels::from_pairs([("cluster", "east"), ("id", &id.to_string()), ("tenant", "a")]);
            assert_eq!(selection.shard_of(&labels) == 1, relabel(&labels, &rules).is_none());
        }
    }

    #[test]
    fn the_shards_of_another_hash_are_separate_groups() {
        let selection =
            |of_cluster: u64, of_id: u64| {
                let rules = [("id", of_id), ("cluster", of_cluster)].map(|(label, kept)| [
                format!(r#"{{"action": "hashmod", "source_labels": ["{label}"], "target_label": "s", "modulus": 2}}"#),
                format!(r#"{{"action": "keep", "source_labels": ["s"], "regex": "{kept}"}}"#),
            ]);
                hash_shard(&Vec::from_iter(rules.iter().flatten().map(|text| rule(text))), "id").unwrap()
            };
        assert_eq!((selection(0, 1).kept, selection(0, 1).group), (vec![1], selection(0, 0).group));
        assert_ne!(selection(0, 1).group, selection(1, 1).group);
    }

    fn rule(json: &str) -> RelabelConfig {
        serde_json::from_str(json).unwrap()
    }

    /// Applies a rule to `a="foo", b="bar", c="baz"` and returns the resulting labels as text.
    fn applied(json: &str) -> Option<String> {
        let labels = Labels::from_pairs([("a", "foo"), ("b", "bar"), ("c", "baz")]);
        relabel(&labels, &[rule(json)])
            .map(|labels| labels.iter().map(|(name, value)| format!("{name}={value} ")).collect())
    }

    #[test]
    fn actions_have_the_results_of_prometheus() {
        for (json, result) in [
            (
                r#"{"source_labels":["a"],"regex":"f(.*)","target_label":"d","replacement":"ch${1}-$1"}"#,
                "a=foo b=bar c=baz d=choo-oo ",
            ),
            (
                r#"{"source_labels":["a","b"],"regex":"(f.*);(.*)r","target_label":"a","replacement":"b${1}${2}r"}"#,
                "a=bfoobar b=bar c=baz ",
            ),
            (r#"{"source_labels":["a"],"regex":"x","target_label":"a","replacement":"y"}"#, "a=foo b=bar c=baz "),
            (
                r#"{"source_labels":["a"],"target_label":"${1}_name","replacement":"v"}"#,
                "a=foo b=bar c=baz foo_name=v ",
            ),
            (r#"{"source_labels":["none"],"target_label":"d","replacement":"set"}"#, "a=foo b=bar c=baz d=set "),
            (r#"{"target_label":"a","replacement":""}"#, "b=bar c=baz "),
            (
                r#"{"source_labels":["c"],"target_label":"d","action":"hashmod","modulus":1000}"#,
                "a=foo b=bar c=baz d=976 ",
            ),
            (r#"{"regex":"(b|c)","replacement":"x_$1","action":"labelmap"}"#, "a=foo b=bar c=baz x_b=bar x_c=baz "),
            (r#"{"regex":"b.*","action":"labeldrop"}"#, "a=foo c=baz "),
            (r#"{"regex":"b|c","action":"LabelKeep"}"#, "b=bar c=baz "),
            (r#"{"source_labels":["a"],"target_label":"A","action":"uppercase"}"#, "A=FOO a=foo b=bar c=baz "),
        ] {
            assert_eq!(applied(json).as_deref(), Some(result), "{json}");
        }
    }

    #[test]
    fn sets_are_dropped_or_kept() {
        for (json, kept) in [
            (r#"{"source_labels":["a"],"regex":"foo","action":"keep"}"#, true),
            (r#"{"source_labels":["a"],"regex":"fo","action":"keep"}"#, false),
            (r#"{"source_labels":["a"],"regex":"f.+","action":"drop"}"#, false),
            (r#"{"source_labels":["a"],"target_label":"b","action":"keepequal"}"#, false),
            (r#"{"source_labels":["a"],"target_label":"b","action":"dropequal"}"#, true),
        ] {
            assert_eq!(applied(json).is_some(), kept, "{json}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for (json, reason) in [
            (r#"{"action":"replace"}"#, "requires 'target_label'"),
            (r#"{"action":"hashmod","target_label":"x"}"#, "requires 'modulus'"),
            (r#"{"action":"labeldrop","source_labels":["a"],"regex":"x"}"#, "only 'regex'"),
            (r#"{"action":"keepequal","source_labels":["a"],"target_label":"b","regex":"x"}"#, "only 'source_labels'"),
            (r#"{"action":"explode"}"#, "unknown relabel action"),
            (r#"{"action":"keep","regex":"("}"#, "missing closing )"),
            (r#"{"action":"keep","regexp":"x"}"#, "unknown field"),
        ] {
            let error = serde_json::from_str::<RelabelConfig>(json).unwrap_err().to_string();
            assert!(error.contains(reason), "{json}: {error}");
        }
    }
}
