//! Builds a Markdown page from headings, paragraphs, tables and code blocks.

use std::fmt::Display;

#[derive(Default)]
pub struct Page(String);

impl Page {
    pub fn heading(&mut self, level: usize, title: &str) {
        self.paragraph(&format!("{} {title}", "#".repeat(level)));
    }

    pub fn paragraph(&mut self, markdown: &str) {
        self.0 += markdown;
        self.0 += "\n\n";
    }

    pub fn code_block(&mut self, text: &str) {
        self.paragraph(&format!("```text\n{}\n```", text.trim_end()));
    }

    /// Adds a table, unless there are no rows. Each row becomes one line.
    pub fn table<const N: usize>(&mut self, header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
        let line = |cells: [String; N]| format!("| {} |", cells.map(|text| cell(&text)).join(" | "));
        let rows: Vec<String> = rows.into_iter().map(line).collect();
        if !rows.is_empty() {
            let header = line(header.map(String::from));
            self.paragraph(&format!("{header}\n|{}\n{}", "---|".repeat(N), rows.join("\n")));
        }
    }

    pub fn text(&self) -> &str {
        &self.0
    }
}

fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

pub fn code(text: impl Display) -> String {
    format!("`{text}`")
}

/// Formats each item as code, and separates the items with commas.
pub fn code_list(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(code).collect::<Vec<_>>().join(", ")
}

/// Returns a link to a heading on the same page.
pub fn heading_link(title: &str) -> String {
    format!("[{title}](#{})", title.to_lowercase().replace(' ', "-"))
}

/// Adds the full stop that help texts omit.
pub fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end().trim_end_matches('.'))
}
