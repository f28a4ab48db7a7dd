//! A report as a list of blocks, which render as terminal text, as Markdown or as HTML.

use std::collections::BTreeMap;
use std::fmt;

use comfy_table::{CellAlignment, ColumnConstraint, ContentArrangement, Width};
use maud::{Markup, Render, html};

use super::draw::Chart;
use super::page::{Tone, Verdict, page};

/// A part of a report. All text is plain, and is escaped for HTML.
#[derive(Clone, Debug)]
pub enum Block {
    /// Begins a section.
    Heading(String),
    /// Small print.
    Remark(String),
    /// A paragraph that must not be overlooked.
    Note(String),
    /// A paragraph about a failure.
    Problem(String),
    /// Sentences, each split after the term that it explains.
    Terms(&'static [(&'static str, &'static str)]),
    /// Lines in a fixed-width font.
    Code(String),
    /// A summary, and lines that a page hides until it is clicked.
    Fold(String, String),
    /// Figures.
    Table(Table),
    /// A page embeds it, Markdown links to its file, and a terminal omits it.
    Chart(Chart),
}

/// The blocks for a terminal. Tables wrap to fit its width.
pub fn to_text(blocks: &[Block]) -> String {
    let texts = blocks.iter().filter_map(|block| match block {
        Block::Heading(text) => Some(format!("\n{text}")),
        Block::Remark(text) | Block::Note(text) | Block::Problem(text) => Some(text.clone()),
        Block::Code(lines) => Some(format!("    {}", lines.replace('\n', "\n    "))),
        Block::Table(table) => Some(table.text(ContentArrangement::Dynamic).to_string()),
        Block::Terms(_) | Block::Fold(..) | Block::Chart(_) => None,
    });
    texts.collect::<Vec<_>>().join("\n")
}

/// The blocks as a Markdown file.
pub fn to_markdown(title: &str, verdict: Option<&Verdict>, blocks: &[Block]) -> String {
    let mut parts = vec![format!("# {title}\n")];
    parts.extend(verdict.map(|verdict| format!("**{}.** {}\n", verdict.headline, verdict.detail)));
    parts.extend(blocks.iter().map(|block| match block {
        Block::Heading(text) => format!("## {text}\n"),
        Block::Remark(text) => format!("{text}\n"),
        Block::Note(text) | Block::Problem(text) => format!("**{text}**\n"),
        Block::Terms(terms) => terms.iter().map(|(term, rest)| format!("- **{term}** {rest}\n")).collect(),
        Block::Code(lines) => format!("```\n{lines}\n```\n"),
        Block::Fold(summary, lines) => format!("{summary}\n\n```\n{lines}\n```\n"),
        Block::Table(table) => table.markdown(),
        Block::Chart(Chart { name, title, caption, .. }) => {
            format!("![{title}]({name}.svg)\n\n*{title}. {caption}*\n")
        }
    }));
    parts.join("\n")
}

/// The blocks as a page that needs no other file.
pub fn to_html(title: &str, verdict: &Verdict, blocks: &[Block]) -> String {
    let anchor = |heading: &str| heading.to_lowercase().replace(' ', "-");
    let body = html! {
        nav {
            @for block in blocks {
                @if let Block::Heading(text) = block { a href={ "#" (anchor(text)) } { (text) } }
            }
        }
        @for block in blocks {
            @match block {
                Block::Heading(text) => { h2 id=(anchor(text)) { (text) } }
                Block::Remark(text) => { p.about { (text) } }
                Block::Note(text) => { p.note { (text) } }
                Block::Problem(text) => { p.bad { (text) } }
                Block::Terms(terms) => { ul.notes { @for (term, rest) in *terms { li { b { (term) } " " (rest) } } } }
                Block::Code(lines) => { pre { (lines) } }
                Block::Fold(summary, lines) => { details { summary { (summary) } pre { (lines) } } }
                Block::Table(table) => { (table) }
                Block::Chart(chart) => { (chart) }
            }
        }
    };
    page(title, verdict, &body)
}

/// A table of figures.
#[derive(Clone, Debug)]
pub struct Table {
    /// The names of the columns.
    pub header: Vec<String>,
    /// The cells.
    pub rows: Vec<Vec<String>>,
    /// The left-aligned columns: by default the first.
    pub text_columns: &'static [usize],
    /// The cells that a page colours, by row and column.
    pub tones: BTreeMap<(usize, usize), Tone>,
}

impl Table {
    /// A table whose first column has names.
    pub fn new(header: &[impl ToString], rows: impl IntoIterator<Item = Vec<String>>) -> Self {
        let header = header.iter().map(ToString::to_string).collect();
        Table { header, rows: rows.into_iter().collect(), text_columns: &[0], tones: BTreeMap::new() }
    }

    fn is_text(&self, column: usize) -> bool {
        self.text_columns.contains(&column)
    }

    fn markdown(&self) -> String {
        let line = |cells: &Vec<String>| format!("| {} |\n", cells.join(" | "));
        let align = |column| if self.is_text(column) { "---|" } else { "---:|" };
        let rule: String = (0..self.header.len()).map(align).collect();
        format!("{}|{rule}\n{}", line(&self.header), self.rows.iter().map(line).collect::<String>())
    }

    fn text(&self, arrangement: ContentArrangement) -> comfy_table::Table {
        /// Lines above, below and under the header, in the notation of `comfy_table::presets`.
        const STYLE: &str = "  ── ══      ──    ";
        let mut table = comfy_table::Table::new();
        table.load_preset(STYLE).set_content_arrangement(arrangement);
        table.set_header(&self.header).add_rows(&self.rows);
        for (index, column) in table.column_iter_mut().enumerate() {
            // A narrow terminal may wrap a cell, but never within a word or a number.
            let cells = self.rows.iter().chain([&self.header]).filter_map(|row| row.get(index));
            let longest = cells.flat_map(|cell| cell.split(' ')).map(|word| word.chars().count()).max();
            let width = column.padding_width().saturating_add(longest.unwrap_or(0) as u16);
            column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(width)));
            if !self.is_text(index) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }
}

/// One line for each row, whatever the terminal's width.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text(ContentArrangement::Disabled).fmt(f)
    }
}

impl Render for Table {
    fn render(&self) -> Markup {
        let cell = |at: (usize, usize), text: &str| {
            let has = |tone| self.tones.get(&at) == Some(&tone);
            // A table with many columns fits the page only if a cell's further figures go below its first.
            let second = text.find(" / ").filter(|_| !self.is_text(at.1));
            let (first, further) = text.split_at(second.unwrap_or(text.len()));
            html! {
                td.text[self.is_text(at.1)].good[has(Tone::Good)].bad[has(Tone::Bad)] {
                    (first) @if second.is_some() { span.further { (further) } }
                }
            }
        };
        html! {
            div.scroll {
                table {
                    thead { tr {
                        @for (column, name) in self.header.iter().enumerate() {
                            th.text[self.is_text(column)] scope="col" { (name) }
                        }
                    } }
                    @for (row, cells) in self.rows.iter().enumerate() {
                        tr { @for (column, text) in cells.iter().enumerate() { (cell((row, column), text)) } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_escapes_every_block() {
        let evil = || "\"><script>".to_owned();
        let texts = [Block::Heading, Block::Remark, Block::Note, Block::Problem, Block::Code];
        let mut blocks = texts.map(|block| block(evil())).to_vec();
        blocks.extend([Block::Fold(evil(), evil()), Block::Table(Table::new(&[evil()], [vec![evil()]]))]);
        let page = to_html(&evil(), &Verdict { tone: Tone::Bad, headline: evil(), detail: evil() }, &blocks);
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script>"), "{page}");
    }

    #[test]
    fn a_narrow_terminal_wraps_only_on_request_and_between_words() {
        let table = Table::new(&["name", "calls"], [vec!["customer nodes".into(), "1234567".into()]]);
        let narrow = |arrangement| table.text(arrangement).set_width(10).to_string();
        assert_eq!(narrow(ContentArrangement::Disabled), table.to_string());
        let wrapped = narrow(ContentArrangement::Dynamic);
        assert!(wrapped.contains("customer") && wrapped.contains("1234567"), "{wrapped}");
        assert!(!wrapped.contains("customer nodes"), "{wrapped}");
    }

    #[test]
    fn a_page_can_break_a_cell_after_its_first_figure() {
        let html =
            Table::new(&["name", "ms"], [vec!["a / b".into(), "1 / 2 / 3".into()]]).render().into_string();
        assert!(html.contains(">a / b<") && html.contains(r#">1<span class="further"> / 2 / 3<"#), "{html}");
    }

    #[test]
    fn figures_are_right_aligned() {
        let table = Table::new(&["name", "calls"], [vec!["a".into(), "7".into()]]);
        assert_eq!(table.markdown(), "| name | calls |\n|---|---:|\n| a | 7 |\n");
        assert!(table.to_string().contains("\n a          7 \n"), "{table}");
    }
}
