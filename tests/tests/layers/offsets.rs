//! Checks that committed offsets have one writer.

use crate::{imports, in_workspace, read};

#[test]
fn one_file_of_actors_commits_offsets() {
    let src = in_workspace("actors/src");
    let commits = |source: &str| {
        let mut paths = imports::paths_from(source, "groups").into_iter();
        paths.any(|path| matches!(path[..], ["groups", "commit" | "commit_batch" | "", ..]))
    };
    // The empty name is that of a glob.
    for source in ["groups::commit(a)", "use kafka::api::groups::{\n    self, commit_batch,\n};", "groups::*"]
    {
        assert!(commits(source), "{source}");
    }
    let mut files = imports::files(src.clone());
    files.retain(|file| commits(&read(file)));
    assert_eq!(files, [src.join("sync/group_offsets/requests/write.rs")]);
}
