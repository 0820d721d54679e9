//! Aligns rows of text in columns.

use std::fmt::Display;
use std::io::Write;

use tabwriter::TabWriter;

use super::Escaped;

/// One line for each row, with `indent` before it and two spaces between columns. Cells are [`Escaped`].
pub fn table(indent: &str, rows: impl IntoIterator<Item = impl IntoIterator<Item = impl Display>>) -> String {
    let mut writer = TabWriter::new(Vec::new()).minwidth(0).padding(2);
    for row in rows {
        let cells: Vec<String> = row.into_iter().map(|cell| Escaped(cell).to_string()).collect();
        // Writing to a vector does not fail.
        let _ = writeln!(writer, "{indent}{}", cells.join("\t"));
    }
    let aligned = writer.into_inner().unwrap_or_default();
    String::from_utf8_lossy(&aligned).lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_cell_cannot_add_a_column_or_a_row() {
        let table = super::table("> ", [["a\tb\n", "x", ""], ["für", "", "y"]]);
        assert_eq!(table, "> a\\tb\\n  x\n> für        y\n");
    }
}
