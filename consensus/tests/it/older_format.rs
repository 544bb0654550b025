//! Tests that a store from before the first release is refused with its reason.

use std::io::Read;

use consensus::Consensus;
use flate2::read::GzDecoder;

use crate::support::disk::Disk;
use crate::support::options;

/// The store of a single node after 50 commands. Its values have no checksums, and its snapshot has format 2.
const WITHOUT_CHECKSUMS: &[u8] = include_bytes!("recorded/store-without-checksums.redb.gz");

#[tokio::test]
async fn a_snapshot_of_an_unreleased_build_is_refused_with_its_format() {
    let mut image = Vec::new();
    GzDecoder::new(WITHOUT_CHECKSUMS).read_to_end(&mut image).expect("a recorded store");
    let opened = Consensus::open_on(Disk::from_image(image), options("memory".as_ref())).await;
    let error = opened.err().expect("refused");
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    let text: String = causes.map(ToString::to_string).collect();
    assert!(text.contains("written in format 2, which only unreleased builds wrote"), "{text}");
}
