//! The syntax tree. Every node has its position in the query text, for annotations and errors.

pub use crate::value_type::ValueType;
use farview_model::Matcher;
use std::sync::Arc;

/// A half-open range of bytes in the query text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Span {
    /// Index of the first byte.
    pub start: u32,
    /// Index after the last byte.
    pub end: u32,
}

/// An expression with its position in the text.
#[derive(Debug, Clone, PartialEq)]
pub struct Expr {
    /// The position in the text.
    pub span: Span,
    /// The kind of expression.
    pub node: Node,
}

/// The kinds of expressions.
#[derive(Debug, Clone, PartialEq)]
pub enum Node {
    /// `1.5`, `0x1F`, `5m`
    Number(NumberLiteral),
    /// `"text"`
    String(StringLiteral),
    /// `metric{label="value"}`, with `@` and `offset`
    Vector(VectorSelector),
    /// `metric[5m]`
    Matrix(MatrixSelector),
    /// `expr[1h:5m]`
    Subquery(Subquery),
    /// `-expr`, `+expr`
    Unary(Unary),
    /// `a + b`
    Binary(Box<Binary>),
    /// `sum by (job) (expr)`
    Aggregate(Aggregate),
    /// `rate(expr)`
    Call(Call),
    /// `(expr)`
    Paren(Box<Expr>),
}

/// A number.
#[derive(Debug, Clone, PartialEq)]
pub struct NumberLiteral {
    /// The value.
    pub value: f64,
    /// Whether it was written as a duration (`5m`). It is then printed as one.
    pub duration: bool,
}

/// A string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StringLiteral {
    /// The bytes after unquoting, which may not be valid UTF-8 (`"\xff"`).
    pub value: Vec<u8>,
}

/// A duration or a duration expression: `5m`, `5m * 2`, `step()`. Expressions are converted to milliseconds before
/// execution.
#[derive(Debug, Clone, PartialEq)]
pub enum Duration {
    /// A constant, in ms. Offsets may be negative.
    Millis(i64),
    /// An expression that depends on the step and range of the query.
    Expr(Box<DurationExpr>),
}

/// A node of a duration expression.
#[derive(Debug, Clone, PartialEq)]
pub struct DurationExpr {
    /// The position in the text.
    pub span: Span,
    /// Whether it was written in parentheses.
    pub wrapped: bool,
    /// The kind of expression.
    pub node: DurationNode,
}

/// The kinds of duration expressions. Their values are in seconds.
#[derive(Debug, Clone, PartialEq)]
pub enum DurationNode {
    /// A number of seconds, or a duration.
    Number(NumberLiteral),
    /// `step()`
    Step,
    /// `range()`
    Range,
    /// `-a`, `+a`
    Unary(UnaryOp, Box<DurationExpr>),
    /// `a * b` and so on, also `^` and `%`.
    Binary(BinaryOp, Box<DurationExpr>, Box<DurationExpr>),
    /// `min_of(a, b)`
    MinOf(Box<DurationExpr>, Box<DurationExpr>),
    /// `max_of(a, b)`
    MaxOf(Box<DurationExpr>, Box<DurationExpr>),
}

/// `@ 123`, `@ start()`, `@ end()`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum At {
    /// A fixed time, in ms.
    Timestamp(i64),
    /// The time of the first step of the query.
    Start,
    /// The requested end of the query. The last step may be earlier.
    End,
}

/// The treatment of the boundaries of a range (experimental).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Extension {
    /// The default behaviour.
    #[default]
    None,
    /// `anchored`
    Anchored,
    /// `smoothed`
    Smoothed,
}

/// `metric{label="value"} @ end() offset 5m`
#[derive(Debug, Clone, PartialEq)]
pub struct VectorSelector {
    /// The metric name if it was written before the braces, or as a string without label name inside them.
    pub name: Option<String>,
    /// All matchers in the order written, including the one for the metric name. A name before the braces comes first.
    pub matchers: Arc<[Matcher]>,
    /// The `offset` modifier, if given.
    pub offset: Option<Duration>,
    /// The `@` modifier, if given.
    pub at: Option<At>,
    /// The `smoothed` or `anchored` modifier.
    pub extension: Extension,
}

/// `metric[5m]`. As in Prometheus, `@`, `offset` and the extension are stored in the inner selector.
#[derive(Debug, Clone, PartialEq)]
pub struct MatrixSelector {
    /// The inner selector. Its span ends before the bracket.
    pub selector: VectorSelector,
    /// Span of the selector.
    pub selector_span: Span,
    /// The length of the range.
    pub range: Duration,
}

/// `expr[range:step]`
#[derive(Debug, Clone, PartialEq)]
pub struct Subquery {
    /// The expression that is evaluated at each inner step.
    pub expr: Box<Expr>,
    /// The length of the range.
    pub range: Duration,
    /// The inner step; `None` for the default.
    pub step: Option<Duration>,
    /// The `offset` modifier, if given.
    pub offset: Option<Duration>,
    /// The `@` modifier, if given.
    pub at: Option<At>,
}

/// Unary operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UnaryOp {
    /// `+`
    Plus,
    /// `-`
    Minus,
}

/// `-expr`
#[derive(Debug, Clone, PartialEq)]
pub struct Unary {
    /// The sign.
    pub op: UnaryOp,
    /// The operand.
    pub expr: Box<Expr>,
}

/// Binary operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BinaryOp {
    /// `+`
    Add,
    /// `-`
    Sub,
    /// `*`
    Mul,
    /// `/`
    Div,
    /// `%`
    Mod,
    /// `^`
    Pow,
    /// `atan2`
    Atan2,
    /// `==`
    Eq,
    /// `!=`
    Ne,
    /// `>`
    Gt,
    /// `<`
    Lt,
    /// `>=`
    Ge,
    /// `<=`
    Le,
    /// `and`
    And,
    /// `or`
    Or,
    /// `unless`
    Unless,
    /// `</`: keeps the part of a histogram at or below a value
    TrimUpper,
    /// `>/`: keeps the part of a histogram above a value
    TrimLower,
}

/// `a op b`
#[derive(Debug, Clone, PartialEq)]
pub struct Binary {
    /// The operator.
    pub op: BinaryOp,
    /// Left operand.
    pub lhs: Expr,
    /// Right operand.
    pub rhs: Expr,
    /// Whether `bool` was given: comparisons then return 0 or 1.
    pub return_bool: bool,
    /// Vector matching; `None` if an operand is a scalar.
    pub matching: Option<Matching>,
}

/// The number of series on each side that may match each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cardinality {
    /// One series on each side.
    OneToOne,
    /// `group_left`: many series on the left.
    ManyToOne,
    /// `group_right`: many series on the right.
    OneToMany,
    /// Set operators.
    ManyToMany,
}

/// Vector matching: `on (a) group_left (b) fill(0)`.
#[derive(Debug, Clone, PartialEq)]
pub struct Matching {
    /// The number of series on each side that may match each other.
    pub cardinality: Cardinality,
    /// Labels of `on` or `ignoring`.
    pub labels: Vec<String>,
    /// Whether `on` was given. Otherwise `ignoring` is used, which is also the default.
    pub on: bool,
    /// Labels in the parentheses of `group_left` or `group_right`.
    pub include: Vec<String>,
    /// The value for missing series on the left side.
    pub fill_left: Option<f64>,
    /// The value for missing series on the right side.
    pub fill_right: Option<f64>,
}

/// Aggregation operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each is the PromQL operator of its name")]
pub enum AggregateOp {
    Sum,
    Avg,
    Min,
    Max,
    Count,
    Group,
    Stddev,
    Stdvar,
    TopK,
    BottomK,
    Quantile,
    CountValues,
    LimitK,
    LimitRatio,
}

/// `sum by (job) (expr)`
#[derive(Debug, Clone, PartialEq)]
pub struct Aggregate {
    /// The operator.
    pub op: AggregateOp,
    /// The expression that is aggregated.
    pub expr: Box<Expr>,
    /// The parameter (`topk(5, …)`), if the operator has one.
    pub param: Option<Box<Expr>>,
    /// Labels of `by` or `without`.
    pub grouping: Vec<String>,
    /// Whether `without` was given. Otherwise `by` is used, which is also the default.
    pub without: bool,
}

/// `rate(expr)`
#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    /// The function, one of those in [`crate::functions`].
    pub func: &'static crate::functions::Function,
    /// The arguments.
    pub args: Vec<Expr>,
}

impl Expr {
    /// Returns the type of the expression's value.
    pub fn value_type(&self) -> ValueType {
        let mut expr = self;
        loop {
            expr = match &expr.node {
                Node::Number(_) => return ValueType::Scalar,
                Node::String(_) => return ValueType::String,
                Node::Vector(_) | Node::Aggregate(_) => return ValueType::Vector,
                Node::Matrix(_) | Node::Subquery(_) => return ValueType::Matrix,
                Node::Call(call) => return call.func.returns,
                Node::Unary(unary) => &unary.expr,
                Node::Paren(inner) => inner,
                Node::Binary(binary) if binary.matching.is_some() => return ValueType::Vector,
                // Without matching, one operand is a scalar, so the type is that of the other one.
                Node::Binary(binary) => {
                    if binary.lhs.value_type() == ValueType::Vector {
                        return ValueType::Vector;
                    }
                    &binary.rhs
                }
            }
        }
    }

    /// Returns the expressions directly below this one, in the order of the text.
    pub fn operands(&self) -> Vec<&Self> {
        match &self.node {
            Node::Number(_) | Node::String(_) | Node::Vector(_) | Node::Matrix(_) => Vec::new(),
            Node::Subquery(subquery) => vec![&subquery.expr],
            Node::Unary(unary) => vec![&unary.expr],
            Node::Binary(binary) => vec![&binary.lhs, &binary.rhs],
            Node::Aggregate(aggregate) => aggregate.param.as_deref().into_iter().chain([&*aggregate.expr]).collect(),
            Node::Call(call) => call.args.iter().collect(),
            Node::Paren(inner) => vec![inner],
        }
    }

    /// Returns all selectors of the expression in the order of the text.
    pub fn selectors(&self) -> Vec<&VectorSelector> {
        let mut found = Vec::new();
        let mut left = vec![self];
        while let Some(expr) = left.pop() {
            match &expr.node {
                Node::Vector(selector) => found.push(selector),
                Node::Matrix(matrix) => found.push(&matrix.selector),
                // The stack returns the last element first, so operands are pushed from right to left.
                _ => left.extend(expr.operands().into_iter().rev()),
            }
        }
        found
    }

    /// Returns the expression without enclosing parentheses.
    pub fn unwrapped(&self) -> &Self {
        let mut expr = self;
        while let Node::Paren(inner) = &expr.node {
            expr = inner;
        }
        expr
    }
}

impl BinaryOp {
    /// Returns the operator as written in PromQL.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Sub => "-",
            Self::Mul => "*",
            Self::Div => "/",
            Self::Mod => "%",
            Self::Pow => "^",
            Self::Atan2 => "atan2",
            Self::Eq => "==",
            Self::Ne => "!=",
            Self::Gt => ">",
            Self::Lt => "<",
            Self::Ge => ">=",
            Self::Le => "<=",
            Self::And => "and",
            Self::Or => "or",
            Self::Unless => "unless",
            Self::TrimUpper => "</",
            Self::TrimLower => ">/",
        }
    }

    /// Returns whether this is a comparison operator.
    pub const fn is_comparison(self) -> bool {
        matches!(self, Self::Eq | Self::Ne | Self::Gt | Self::Lt | Self::Ge | Self::Le)
    }

    /// Returns whether this is a set operator.
    pub const fn is_set(self) -> bool {
        matches!(self, Self::And | Self::Or | Self::Unless)
    }
}

impl AggregateOp {
    /// Returns the operator as written in PromQL.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Sum => "sum",
            Self::Avg => "avg",
            Self::Min => "min",
            Self::Max => "max",
            Self::Count => "count",
            Self::Group => "group",
            Self::Stddev => "stddev",
            Self::Stdvar => "stdvar",
            Self::TopK => "topk",
            Self::BottomK => "bottomk",
            Self::Quantile => "quantile",
            Self::CountValues => "count_values",
            Self::LimitK => "limitk",
            Self::LimitRatio => "limit_ratio",
        }
    }

    /// Returns the type of the parameter; [`ValueType::None`] if the operator has none.
    pub const fn param_type(self) -> ValueType {
        match self {
            Self::TopK | Self::BottomK | Self::Quantile | Self::LimitK | Self::LimitRatio => ValueType::Scalar,
            Self::CountValues => ValueType::String,
            _ => ValueType::None,
        }
    }
}
