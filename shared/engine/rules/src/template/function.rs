//! The form of a function, and the context in which it runs.

use super::value::Value;
use crate::QueryFn;
use std::collections::HashMap;

/// The type of a parameter that accepts all values.
pub(super) const ANY: &str = "any";
pub(super) const STRING: &str = "string";

/// The context of template functions. It is shared by the expansions of one evaluation.
pub(crate) struct Environment<'a, 'q> {
    pub(super) t: i64,
    pub(super) external_url: &'a str,
    pub(super) query: &'a mut QueryFn<'q>,
    pub(super) results: HashMap<String, Result<Value, String>>,
    pub(super) patterns: HashMap<String, regex::Regex>,
}

impl<'a, 'q> Environment<'a, 'q> {
    pub(crate) fn new(t: i64, external_url: &'a str, query: &'a mut QueryFn<'q>) -> Self {
        Self { t, external_url, query, results: HashMap::new(), patterns: HashMap::new() }
    }
}

type Run = fn(&mut Environment<'_, '_>, &[Value]) -> Result<Value, String>;

/// A function or method. The caller checks the number and the types of the arguments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Function {
    pub(super) name: &'static str,
    /// The names of the types in Go.
    pub(super) parameters: &'static [&'static str],
    /// Whether any number of arguments of any type may follow.
    pub(super) is_variadic: bool,
    pub(super) run: Run,
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

pub(super) const fn fixed(name: &'static str, parameters: &'static [&'static str], run: Run) -> Function {
    Function { name, parameters, is_variadic: false, run }
}

pub(super) const fn variadic(name: &'static str, parameters: &'static [&'static str], run: Run) -> Function {
    Function { name, parameters, is_variadic: true, run }
}
