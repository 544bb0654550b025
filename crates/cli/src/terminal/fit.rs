//! Lays out tables and fields for a given width. Text is wrapped or moved, and never dropped.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The space between two columns.
pub const GAP: usize = 2;
/// A column is at least as wide as its longest word, unless the word is longer than this.
const WORD_MAX: usize = 50;
/// A column is not wrapped to less than this.
const COLUMN_MIN: usize = 20;
/// The last column holds sentences. With less room than this, a long sentence goes below its row.
const SENTENCE_MIN: usize = 32;
const INDENT: &str = "  ";

/// Formats a table of at most `width` columns. Every row must have one cell for each heading.
///
/// Long cells wrap within their column. If the columns still do not fit, the cells of the widest columns go
/// below their row as `HEADING: text`.
pub fn table(header: &[&str], rows: &[Vec<String>], width: usize) -> String {
    let columns = columns(header, rows, width);
    let headings: Vec<&str> = columns.iter().map(|column| header[column.index]).collect();
    let mut lines = side_by_side(&columns, &headings);
    for row in rows {
        let stays = |column: &Column| {
            let is_last = column.index > 0 && column.index + 1 == header.len();
            !is_last || column.width >= SENTENCE_MIN || row[column.index].width() <= column.width
        };
        let cells: Vec<&str> = columns
            .iter()
            .map(|column| if stays(column) { row[column.index].as_str() } else { "" })
            .collect();
        lines.extend(side_by_side(&columns, &cells));
        let is_shown = |index: usize| columns.iter().any(|column| column.index == index && stays(column));
        for (index, cell) in row.iter().enumerate() {
            if !is_shown(index) && !["", "-"].contains(&cell.as_str()) {
                lines.extend(indented(&format!("{}: {cell}", header[index]), width));
            }
        }
    }
    lines.join("\n")
}

/// Formats one name and value per line. A long value wraps beside its name, or below it if there is no room.
pub fn fields(rows: &[(&str, String)], width: usize) -> String {
    let names = rows.iter().map(|(name, _)| name.width()).max().unwrap_or_default();
    let values = width.saturating_sub(names + GAP);
    let columns = [Column { index: 0, width: names }, Column { index: 1, width: values }];
    let lines = rows.iter().flat_map(|(name, value)| match values >= COLUMN_MIN {
        true => side_by_side(&columns, &[name, value]),
        false => [wrap(name, width), indented(value, width)].concat(),
    });
    lines.collect::<Vec<_>>().join("\n")
}

struct Column {
    index: usize,
    width: usize,
}

/// Chooses the columns that stay side by side, and their widths. The first column always stays.
fn columns(header: &[&str], rows: &[Vec<String>], width: usize) -> Vec<Column> {
    let texts = |index: usize| rows.iter().map(move |row| row[index].as_str());
    let longest_word = |text: &str| words(text).map(|word| word.trim_end().width()).max().unwrap_or_default();
    let widest_cell = |index: usize| texts(index).map(UnicodeWidthStr::width).max().unwrap_or_default();
    let narrowest = |index: usize| {
        let heading = longest_word(header[index]);
        if index > 0 && index + 1 == header.len() {
            return heading;
        }
        let word = texts(index).map(longest_word).filter(|word| *word <= WORD_MAX).max().unwrap_or_default();
        heading.max(word).max(widest_cell(index).min(COLUMN_MIN))
    };
    let mut columns: Vec<Column> =
        (0..header.len()).map(|index| Column { index, width: narrowest(index).min(width) }).collect();
    let used = |columns: &[Column]| {
        columns.iter().map(|column| column.width + GAP).sum::<usize>().saturating_sub(GAP)
    };
    while used(&columns) > width {
        let Some(widest) = (1..columns.len()).max_by_key(|place| columns[*place].width) else { break };
        columns.remove(widest);
    }
    // The columns that lack least are completed first, so that as few columns as possible wrap.
    let lack = |column: &Column| {
        widest_cell(column.index).max(header[column.index].width()).saturating_sub(column.width)
    };
    let mut lacks: Vec<(usize, usize)> = columns.iter().map(lack).zip(0..).collect();
    lacks.sort_unstable();
    let mut spare = width.saturating_sub(used(&columns));
    for (waiting, (lack, place)) in (1..=lacks.len()).rev().zip(lacks) {
        let added = lack.min(spare / waiting);
        columns[place].width += added;
        spare -= added;
    }
    columns
}

fn side_by_side(columns: &[Column], cells: &[&str]) -> Vec<String> {
    let wrapped: Vec<Vec<String>> =
        columns.iter().zip(cells).map(|(column, cell)| wrap(cell, column.width)).collect();
    let line = |number: usize| {
        let padded = columns.iter().zip(&wrapped).map(|(column, lines)| {
            let text = lines.get(number).map_or("", String::as_str);
            text.to_owned() + &" ".repeat((column.width + GAP).saturating_sub(text.width()))
        });
        padded.collect::<String>().trim_end().to_owned()
    };
    (0..wrapped.iter().map(Vec::len).max().unwrap_or_default()).map(line).collect()
}

fn indented(text: &str, width: usize) -> Vec<String> {
    wrap(text, width.saturating_sub(INDENT.len())).iter().map(|line| format!("{INDENT}{line}")).collect()
}

/// Splits `text` after each space and comma.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive([' ', ','])
}

/// Breaks `text` into one or more lines of at most `width` columns, between words where that is possible.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let (mut lines, mut line, mut used) = (Vec::new(), String::new(), 0);
    for word in words(text) {
        let needed = word.trim_end().width();
        for (index, character) in word.char_indices() {
            let columns = character.width().unwrap_or_default();
            let starts_line = index == 0 && needed <= width && used + needed > width;
            if used > 0 && character != ' ' && (starts_line || used + columns > width) {
                lines.push(std::mem::take(&mut line).trim_end().to_owned());
                used = 0;
            }
            line.push(character);
            used += columns;
        }
    }
    lines.push(line.trim_end().to_owned());
    lines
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
    fn what_has_no_room_goes_below_its_row() {
        let expected = "\
MIRROR TOPIC  LINK       LAG   HEALTH
orders        east-west  0     OK
注文          east-west  1200
  HEALTH: PARKED: the destination refuses a
  batch that is too large";
        assert_eq!(table(&HEADER, &rows(), 45), expected);
        let expected = "MIRROR  LAG  HEALTH\nTOPIC\norders  0    OK\n  LINK: east-west";
        assert_eq!(table(&HEADER, &rows()[..1], 19), expected);
    }

    #[test]
    fn a_value_wraps_beside_or_below_its_name() {
        let rows = [("Next step", "fix the error above, then resume".to_owned())];
        assert_eq!(fields(&rows, 33), "Next step  fix the error above,\n           then resume");
        assert_eq!(fields(&rows, 24), "Next step\n  fix the error above,\n  then resume");
    }

    #[test]
    fn a_shortened_line_counts_wide_characters() {
        assert_eq!([6, 5, 0].map(|width| shorten("注文ab", width)), ["注文ab", "注文…", ""]);
    }

    proptest! {
        #[test]
        fn every_table_fits_and_keeps_all_text(
            rows in prop::collection::vec(prop::collection::vec("[a-c注, ]{0,70}", 4), 0..4),
            width in 4..200_usize,
        ) {
            let text = table(&HEADER, &rows, width);
            prop_assert!(text.lines().all(|line| line.width() <= width), "{}", text);
            let count = |text: &str| text.matches(['a', 'b', 'c', '注', ',']).count();
            prop_assert_eq!(count(&text), count(&rows.concat().concat()));
        }

        #[test]
        fn no_width_panics(text in "\\PC{0,60}", width in 0..30_usize) {
            table(&HEADER, &[vec![text.clone(); 4]], width);
            fields(&[("Name", text)], width);
        }
    }
}
