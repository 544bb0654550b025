//! Lays out tables, fields and sentences for a given width. Text is wrapped, and never dropped.

use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width, presets};
use textwrap::{Options, WordSplitter};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The space between two columns.
pub const GAP: usize = 2;

/// Formats a table without borders. Long cells wrap within their column. A word is split only if the longest words of
/// the columns do not fit side by side. Every row must have one cell for each heading.
pub fn table(header: &[&str], rows: &[Vec<String>], width: usize) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(width.try_into().unwrap_or(u16::MAX)).set_header(header).add_rows(rows);
    let gap = |index| if index == 0 { 0 } else { GAP };
    let narrowest = |index: usize| {
        let cells = rows.iter().map(|row| row[index].as_str()).chain([header[index]]);
        gap(index) + cells.flat_map(|cell| cell.split(' ')).map(UnicodeWidthStr::width).fold(1, usize::max)
    };
    // comfy-table adds a bounded column's gap to its widest cell in 16 bits.
    let keeps_words = (0..header.len()).map(narrowest).sum::<usize>() <= width
        && table.column_max_content_widths().iter().all(|widest| *widest < u16::MAX - GAP as u16);
    for column in table.column_iter_mut() {
        column.set_padding((gap(column.index) as u16, 0));
        if keeps_words {
            column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(
                narrowest(column.index) as u16
            )));
        }
    }
    table.trim_fmt()
}

/// Formats one name and value per line. A long value wraps beside its name, unless it is a command.
pub fn fields(rows: &[(&str, String)], width: usize) -> String {
    let names = rows.iter().map(|(name, _)| name.width()).max().unwrap_or_default() + GAP;
    let field = |(name, value): &(&str, String)| {
        let width = if value.starts_with("lockstep ") { usize::MAX } else { width };
        wrap(&format!("{name:names$}"), &" ".repeat(names), value, width).trim_end().to_owned()
    };
    Vec::from_iter(rows.iter().map(field)).join("\n")
}

/// Breaks `text` at spaces into lines of at most `width` columns. The first line begins with `start`, and the others
/// with `indent`. A longer word stays whole, so that a name or an address can be copied.
pub fn wrap(start: &str, indent: &str, text: &str, width: usize) -> String {
    // textwrap would leave `start` out.
    if text.is_empty() {
        return start.to_owned();
    }
    let options = Options::new(width).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(text, options.initial_indent(start).subsequent_indent(indent))
}

/// Shortens `text` to one line of at most `width` columns, for a line that is redrawn in place.
pub fn shorten(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut used = 0;
    let fits = |character: &char| {
        used += character.width().unwrap_or_default();
        used < width
    };
    text.chars().take_while(fits).chain((width > 0).then_some('…')).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEADER: [&str; 4] = ["MIRROR TOPIC", "LINK", "LAG", "HEALTH"];

    fn rows() -> Vec<Vec<String>> {
        let health = "PARKED: the destination refuses a batch that is too large";
        [["orders", "east-west", "0", "OK"], ["注文", "east-west", "1200", health]]
            .map(|row| row.map(str::to_owned).to_vec())
            .to_vec()
    }

    #[test]
    fn a_table_with_enough_room_looks_as_it_does_in_a_pipe() {
        assert_eq!(table(&HEADER, &rows(), 88), crate::output::table(&HEADER, rows()));
    }

    #[test]
    fn a_sentence_wraps_in_its_column() {
        let expected = "\
MIRROR TOPIC  LINK       LAG   HEALTH
orders        east-west  0     OK
注文          east-west  1200  PARKED: the destination refuses a batch
                               that is too large";
        assert_eq!(table(&HEADER, &rows(), 70), expected);
    }

    #[test]
    fn a_sentence_wraps_before_a_name_is_split() {
        let mut rows = rows();
        rows[0][0] = "payments.authorizations.europe.v2".into();
        let text = table(&HEADER, &rows, 70);
        assert!(text.contains(&rows[0][0]) && text.lines().all(|line| line.width() <= 70), "{text}");
    }

    #[test]
    fn a_huge_cell_keeps_its_text() {
        let text = table(&["A", "B"], &[vec![String::new(), "word ".repeat(20_000)]], 80);
        assert_eq!(text.matches("word").count(), 20_000);
    }

    #[test]
    fn a_value_wraps_beside_its_name() {
        let rows = [("Next step", "fix the error above, then resume".to_owned()), ("Lag", String::new())];
        assert_eq!(fields(&rows, 33), "Next step  fix the error above,\n           then resume\nLag");
    }

    #[test]
    fn a_command_and_a_name_can_be_copied() {
        let rows = [("Run", "lockstep link list".to_owned()), ("Of", "topic orders-of-europe".to_owned())];
        assert_eq!(fields(&rows, 18), "Run  lockstep link list\nOf   topic\n     orders-of-europe");
    }

    #[test]
    fn a_shortened_line_counts_wide_characters() {
        assert_eq!([6, 5, 0].map(|width| shorten("注文ab", width)), ["注文ab", "注文…", ""]);
    }

    proptest! {
        #[test]
        fn every_table_fits_and_keeps_all_text(
            rows in prop::collection::vec(prop::collection::vec("[a-c注, ]{0,70}", 4), 0..4),
            // Each column needs room for one wide character.
            width in HEADER.len() * (2 + GAP)..200,
        ) {
            let text = table(&HEADER, &rows, width);
            prop_assert!(text.lines().all(|line| line.width() <= width), "{}", text);
            let count = |text: &str| text.matches(['a', 'b', 'c', '注', ',']).count();
            prop_assert_eq!(count(&text), count(&rows.concat().concat()));
        }

        #[test]
        fn a_field_in_a_pipe_keeps_its_value(value in "[ a注-]{0,9}") {
            let expected = format!("Name  {value}");
            prop_assert_eq!(fields(&[("Name", value)], usize::MAX), expected.trim_end());
        }

        #[test]
        fn no_width_panics(text in "\\PC{0,60}", width in 0..30_usize) {
            table(&HEADER, &[vec![text.clone(); 4]], width);
            fields(&[("Name", text)], width);
        }
    }
}
