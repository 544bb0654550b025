//! Writes a page of exported records as the JSON of [`api_model::DivergentRecords`].
//!
//! Nearly all of a page is base64, which needs no escapes. A serializer would still look at each of its bytes.

use std::fmt::Write as _;

use actors::lifecycle::preflight::failback::divergent::{ExportedRecord, ExportedRecordPage};
use base64::Engine;
use base64::engine::general_purpose::PAD;
use base64::engine::simd::Simd;
use serde_json::Value;

/// The names of a record's fields and its numbers take about this many bytes.
const FRAME_BYTES: usize = 160;

/// Only a read at the destination has an `end_offset`.
pub(super) fn write(partition: u32, page: &ExportedRecordPage, end_offset: Option<i64>) -> String {
    let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len) * 4 / 3;
    let sizes = page.records.iter().map(|record| FRAME_BYTES + size(&record.key) + size(&record.value));
    let mut json =
        Json { text: String::with_capacity(FRAME_BYTES + sizes.sum::<usize>()), base64: Simd::standard(PAD) };
    json.text.push_str(r#"{"records":["#);
    for (index, record) in page.records.iter().enumerate() {
        json.separate(index);
        json.record(partition, record);
    }
    json.add(format_args!(r#"],"next_offset":{}"#, page.next_offset));
    if let Some(end_offset) = end_offset {
        json.add(format_args!(r#","end_offset":{end_offset},"num_partitions":{}"#, page.partitions));
    }
    json.text + "}"
}

struct Json {
    text: String,
    base64: Simd,
}

impl Json {
    fn add(&mut self, text: std::fmt::Arguments<'_>) {
        // A write to a string cannot fail.
        let _ = self.text.write_fmt(text);
    }

    fn separate(&mut self, index: usize) {
        self.text.extend((index > 0).then_some(','));
    }

    fn bytes(&mut self, bytes: Option<&[u8]>) {
        let Some(bytes) = bytes else { return self.text.push_str("null") };
        self.text.push('"');
        self.base64.encode_string(bytes, &mut self.text);
        self.text.push('"');
    }

    fn record(&mut self, partition: u32, record: &ExportedRecord) {
        let ExportedRecord { offset, timestamp_ms, key, value, headers, transaction } = record;
        self.add(format_args!(
            r#"{{"partition":{partition},"offset":{offset},"timestamp_ms":{timestamp_ms},"key":"#
        ));
        self.bytes(key.as_deref());
        self.text.push_str(r#","value":"#);
        self.bytes(value.as_deref());
        self.text.push_str(r#","headers":["#);
        for (index, (key, value)) in headers.iter().enumerate() {
            self.separate(index);
            self.add(format_args!(r#"{{"key":{},"value":"#, Value::from(String::from_utf8_lossy(key))));
            self.bytes(value.as_deref());
            self.text.push('}');
        }
        match transaction {
            Some(outcome) => self.add(format_args!(r#"],"transactional":true,"transaction":"{outcome}"}}"#)),
            None => self.text.push_str(r#"],"transactional":false}"#),
        }
    }
}

#[cfg(test)]
mod tests {
    use api_model::{DivergentRecords, TransactionOutcome};

    use super::*;

    /// Users' scripts read these records in the lines of an export.
    #[test]
    fn a_page_is_what_the_serializer_of_its_model_writes() {
        let plain = ExportedRecord {
            offset: 2,
            timestamp_ms: -1,
            key: None,
            value: Some(b"v".to_vec()),
            headers: Vec::new(),
            transaction: None,
        };
        let other = ExportedRecord {
            key: Some(Vec::new()),
            value: None,
            headers: vec![(b"\"\n\xff".to_vec(), Some(b"w".to_vec())), (Vec::new(), None)],
            transaction: Some(TransactionOutcome::Aborted),
            ..plain.clone()
        };
        let page = ExportedRecordPage {
            records: vec![plain, other],
            next_offset: 3,
            high_watermark: 9,
            partitions: 4,
        };
        for end_offset in [None, Some(9)] {
            let json = write(1, &page, end_offset);
            let read: DivergentRecords = serde_json::from_str(&json).expect("valid");
            assert_eq!(serde_json::to_string(&read).expect("valid"), json);
            assert_eq!((read.end_offset, read.num_partitions), (end_offset, end_offset.map(|_| 4)));
            let [plain, other] = &read.records[..] else { panic!("{json}") };
            assert_eq!([&plain.value, &other.key].map(Option::as_deref), [Some("dg=="), Some("")]);
            assert_eq!((other.headers[0].key.as_str(), other.transactional), ("\"\n\u{fffd}", true));
        }
    }
}
