//! A table of figures, for a terminal or as Markdown.

use std::fmt;

use agora_admin::out;
use comfy_table::CellAlignment;

pub struct Table {
    pub header: Vec<String>,
    pub rows: Vec<Vec<String>>,
    /// The left-aligned columns: by default the first.
    pub text_columns: &'static [usize],
}

impl Table {
    pub fn new(header: &[impl ToString], rows: impl IntoIterator<Item = Vec<String>>) -> Self {
        let header = header.iter().map(ToString::to_string).collect();
        Table { header, rows: rows.into_iter().collect(), text_columns: &[0] }
    }

    pub fn markdown(&self) -> String {
        let line = |cells: &Vec<String>| format!("| {} |\n", cells.join(" | "));
        let align = |column| if self.text_columns.contains(&column) { "---|" } else { "---:|" };
        let rule: String = (0..self.header.len()).map(align).collect();
        format!("{}|{rule}\n{}", line(&self.header), self.rows.iter().map(line).collect::<String>())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = out::table();
        table.set_header(&self.header).add_rows(&self.rows);
        for column in table.column_iter_mut().filter(|column| !self.text_columns.contains(&column.index)) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        table.fmt(f)
    }
}
