//! Formats figures as a Markdown table with a column for each measured system.

use std::fmt;

/// The ratio that the cells of a column have beside their values.
#[derive(Debug, Clone)]
pub(crate) enum Relation {
    /// None.
    First,
    /// The value as a multiple of that in the first column: `×1.30`.
    Variant,
    /// The value in the named column as a share of this one: `(0.25)`.
    PeerOf(String),
}

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) relation: Relation,
}

impl Column {
    /// Returns the column of a system that is compared with the first column.
    pub(crate) fn peer(name: &str) -> Self {
        Self { name: name.to_owned(), relation: Relation::PeerOf(FARVIEW.to_owned()) }
    }
}

pub(crate) struct Table {
    columns: Vec<Column>,
    rows: Vec<String>,
    /// Sentences about the data, which follow the table.
    pub(crate) note: String,
}

impl Table {
    pub(crate) fn new(columns: impl IntoIterator<Item = Column>) -> Self {
        Self { columns: columns.into_iter().collect(), rows: Vec::new(), note: String::new() }
    }

    /// Adds a row with a value for each column, and with ratios. A value that was not measured is NaN.
    pub(crate) fn row(&mut self, label: &str, values: impl IntoIterator<Item = f64>) {
        let values: Vec<f64> = values.into_iter().collect();
        let of = |name: &str| self.columns.iter().position(|it| it.name == name).map_or(f64::NAN, |at| values[at]);
        let cell = |(column, value): (&Column, &f64)| {
            let (ratio, open, close) = match &column.relation {
                Relation::First => (f64::NAN, "", ""),
                Relation::Variant => (value / of(FARVIEW), "×", ""),
                Relation::PeerOf(name) => (of(name) / value, "(", ")"),
            };
            if ratio.is_finite() { format!("{} {open}{ratio:.2}{close}", number(*value)) } else { number(*value) }
        };
        let row = line(label, self.columns.iter().zip(&values).map(cell));
        self.rows.push(row);
    }

    /// Adds a row without ratios.
    pub(crate) fn plain_row(&mut self, label: &str, values: impl IntoIterator<Item = f64>) {
        self.rows.push(line(label, values.into_iter().map(number)));
    }
}

fn line(label: &str, cells: impl Iterator<Item = String>) -> String {
    format!("|{label}|{}|", cells.collect::<Vec<_>>().join("|"))
}

/// Formats a number with the digits that a measurement supports.
pub(crate) fn number(value: f64) -> String {
    match value.abs() {
        size if !size.is_finite() => "–".to_owned(),
        size if size < 0.000_5 => "0".to_owned(),
        size if size >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 0.1 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", line(" ", self.columns.iter().map(|column| column.name.clone())))?;
        writeln!(f, "{}", line("---", self.columns.iter().map(|_| "---".to_owned())))?;
        write!(f, "{}\n\n{}", self.rows.join("\n"), self.note)
    }
}

/// Name of the first column of each table.
pub(crate) const FARVIEW: &str = "Farview";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builds::Build;

    #[test]
    fn each_column_is_compared_with_its_counterpart() {
        let [own, other] = [FARVIEW, "1234567"].map(|name| Build { name: name.to_owned(), binary: "".into() });
        let columns = [own.column(), own.variant("pair"), other.column(), other.variant("pair"), Column::peer("peer")];
        let mut table = Table::new(columns);
        table.row("p99", [0.5, 1.5, 2.0, 3.0, f64::NAN]);
        assert_eq!(table.rows, ["|p99|0.50|1.50 ×3.00|2 (0.25)|3 (0.50)|–|"]);
    }
}
