//! Durations and duration expressions in brackets and after `offset`.

use super::*;

/// The tokens that may begin a duration, for error messages.
pub(super) const DURATIONS: &str = "number, duration, step(), or range()";

/// The context of a duration and the expected tokens, for error messages.
type ErrorContext<'a> = (&'a str, &'a str);

impl Parser<'_> {
    /// Parses a complete duration expression in brackets. `context` and `expected` are used in error messages.
    pub(super) fn duration_expr(&mut self, context: &str, expected: &str) -> Result<Duration, ParseError> {
        let start = self.peek().span;
        let expr = self.duration_binary(0, (context, expected))?;
        let duration = settle(expr);
        if let Duration::Millis(millis) = duration
            && millis <= 0
            && self.peek().kind != Kind::Error
        {
            let span = Span { start: start.start, end: self.last_end() };
            return Err(ParseError::new(span, "duration must be greater than 0"));
        }
        Ok(duration)
    }

    /// Parses the duration after `offset`. It is a single operand with optional signs: `foo offset -2^2` is
    /// `(foo offset -2)^2`. If it begins with a parenthesis, the following operators belong to the duration:
    /// `foo offset (1m) - 30` is `foo offset (1m - 30)`.
    pub(super) fn offset_duration(&mut self) -> Result<Duration, ParseError> {
        let error_context = ("offset", DURATIONS);
        let expr = match self.peek().kind {
            Kind::LeftParen => self.duration_binary(0, error_context)?,
            _ => self.duration_signed(true, error_context)?,
        };
        Ok(settle(expr))
    }

    fn duration_binary(&mut self, min: u8, error_context: ErrorContext<'_>) -> Result<DurationExpr, ParseError> {
        self.nested(|parser| {
            let mut lhs = parser.duration_signed(false, error_context)?;
            let mut terms = 0;
            loop {
                let (precedence, op) = match parser.peek().kind {
                    Kind::Add => (1, BinaryOp::Add),
                    Kind::Sub => (1, BinaryOp::Sub),
                    Kind::Mul => (2, BinaryOp::Mul),
                    Kind::Div => (2, BinaryOp::Div),
                    Kind::Mod => (2, BinaryOp::Mod),
                    Kind::Pow => (3, BinaryOp::Pow),
                    _ => return Ok(lhs),
                };
                if precedence < min {
                    return Ok(lhs);
                }
                terms += 1;
                if terms > parser.options.limits.depth {
                    return Err(ParseError::new(parser.peek().span, "duration expression has too many terms"));
                }
                let operator = parser.next().span;
                let rhs = parser
                    .duration_binary(if op == BinaryOp::Pow { precedence } else { precedence + 1 }, error_context)?;
                let span = Span { start: lhs.span.start, end: rhs.span.end };
                if let (DurationNode::Number(NumberLiteral { value: 0.0, .. }), BinaryOp::Div | BinaryOp::Mod) =
                    (&rhs.node, op)
                {
                    let word = if op == BinaryOp::Div { "division" } else { "modulo" };
                    return Err(ParseError::new(operator, format!("{word} by zero")));
                }
                let node = DurationNode::Binary(op, Box::new(lhs), Box::new(rhs));
                lhs = DurationExpr { span, wrapped: false, node };
            }
        })
    }

    fn duration_signed(&mut self, offset: bool, error_context: ErrorContext<'_>) -> Result<DurationExpr, ParseError> {
        let op = match self.peek().kind {
            Kind::Add => UnaryOp::Plus,
            Kind::Sub => UnaryOp::Minus,
            _ => return self.duration_operand(error_context),
        };
        let start = self.next().span.start;
        let inner = if offset {
            self.nested(|parser| parser.duration_signed(true, error_context))?
        } else {
            self.duration_binary(3, error_context)?
        };
        let span = Span { start, end: inner.span.end };
        if let DurationNode::Number(number) = &inner.node
            && !inner.wrapped
        {
            let value = if op == UnaryOp::Minus { -number.value } else { number.value };
            let node = DurationNode::Number(NumberLiteral { value, duration: number.duration });
            return Ok(DurationExpr { span, wrapped: false, node });
        }
        Ok(DurationExpr { span, wrapped: false, node: DurationNode::Unary(op, Box::new(inner)) })
    }

    fn duration_operand(&mut self, error_context: ErrorContext<'_>) -> Result<DurationExpr, ParseError> {
        let token = self.peek().clone();
        let leaf = |node| DurationExpr { span: token.span, wrapped: false, node };
        match token.kind {
            Kind::Number(value) => {
                self.next();
                if !value.is_finite() || (value * 1_000.0).abs() >= crate::duration::MAX_MILLIS as f64 {
                    return Err(ParseError::new(token.span, "duration out of range"));
                }
                Ok(leaf(DurationNode::Number(NumberLiteral { value, duration: false })))
            }
            Kind::Duration(millis) => {
                self.next();
                let value = millis as f64 / 1_000.0;
                Ok(leaf(DurationNode::Number(NumberLiteral { value, duration: true })))
            }
            Kind::Malformed { message, .. } => Err(ParseError::new(token.span, message)),
            Kind::LeftParen => {
                self.next();
                let inner = self.duration_binary(0, error_context)?;
                self.expect(&Kind::RightParen, error_context.0, error_context.1)?;
                let span = Span { start: token.span.start, end: self.last_end() };
                Ok(DurationExpr { span, wrapped: true, node: inner.node })
            }
            Kind::Word if matches!(self.keyword().as_str(), "inf" | "nan") => {
                Err(ParseError::new(token.span, "duration out of range"))
            }
            Kind::Word if *self.peek_kind(1) == Kind::LeftParen => self.duration_function(error_context),
            _ => Err(self.unexpected(error_context.0, error_context.1)),
        }
    }

    fn duration_function(&mut self, error_context: ErrorContext<'_>) -> Result<DurationExpr, ParseError> {
        let word = self.keyword();
        if !matches!(word.as_str(), "step" | "range" | "min_of" | "max_of") {
            return Err(self.unexpected(error_context.0, error_context.1));
        }
        let start = self.next().span.start;
        self.next();
        let node = match word.as_str() {
            "step" => DurationNode::Step,
            "range" => DurationNode::Range,
            _ => {
                let a = Box::new(self.duration_binary(0, error_context)?);
                self.expect(&Kind::Comma, error_context.0, error_context.1)?;
                let b = Box::new(self.duration_binary(0, error_context)?);
                if word == "min_of" { DurationNode::MinOf(a, b) } else { DurationNode::MaxOf(a, b) }
            }
        };
        self.expect(&Kind::RightParen, error_context.0, error_context.1)?;
        Ok(DurationExpr { span: Span { start, end: self.last_end() }, wrapped: false, node })
    }
}

/// Converts a plain number or duration to milliseconds and leaves other expressions for later.
fn settle(expr: DurationExpr) -> Duration {
    match &expr.node {
        DurationNode::Number(number) => Duration::Millis(to_millis(number.value)),
        _ => Duration::Expr(Box::new(expr)),
    }
}

/// Converts seconds to milliseconds and truncates the result. The value is first rounded to nanoseconds, so that
/// literals such as 0.3 are exact.
fn to_millis(seconds: f64) -> i64 {
    ((seconds * 1e9).round() / 1e6) as i64
}

/// Evaluates a duration expression for a query with this step and range, in ms. Returns milliseconds.
///
/// # Errors
/// [`ParseError`] with the message of Prometheus if the result is not a valid duration.
pub fn fold(expr: &DurationExpr, step: i64, range: i64) -> Result<i64, ParseError> {
    let seconds = seconds(expr, step, range)?;
    if !seconds.is_finite() {
        return Err(ParseError::new(expr.span, "duration is NaN or infinite"));
    }
    if (seconds * 1_000.0).abs() >= crate::duration::MAX_MILLIS as f64 {
        return Err(ParseError::new(expr.span, "duration is out of range"));
    }
    Ok(to_millis(seconds))
}

fn seconds(expr: &DurationExpr, step: i64, range: i64) -> Result<f64, ParseError> {
    Ok(match &expr.node {
        DurationNode::Number(number) => number.value,
        DurationNode::Step => step as f64 / 1_000.0,
        DurationNode::Range => range as f64 / 1_000.0,
        DurationNode::Unary(UnaryOp::Plus, inner) => seconds(inner, step, range)?,
        DurationNode::Unary(UnaryOp::Minus, inner) => -seconds(inner, step, range)?,
        DurationNode::MinOf(a, b) => seconds(a, step, range)?.min(seconds(b, step, range)?),
        DurationNode::MaxOf(a, b) => seconds(a, step, range)?.max(seconds(b, step, range)?),
        DurationNode::Binary(op, a, b) => {
            let x = seconds(a, step, range)?;
            let y = seconds(b, step, range)?;
            match op {
                BinaryOp::Add => x + y,
                BinaryOp::Sub => x - y,
                BinaryOp::Mul => x * y,
                BinaryOp::Div if y == 0.0 => return Err(ParseError::new(expr.span, "division by zero")),
                BinaryOp::Div => x / y,
                BinaryOp::Mod if y == 0.0 => return Err(ParseError::new(expr.span, "modulo by zero")),
                BinaryOp::Mod => x % y,
                _ => x.powf(y),
            }
        }
    })
}
