//! Recognises a Kubernetes resource or a shadow link of Redpanda in a file that should hold something else.

use serde_json::Value;

/// The resource of Confluent for Kubernetes.
const CLUSTER_LINK: &str = "ClusterLink";
pub const MIRROR_MAKER: &str = "KafkaMirrorMaker2";
/// The resource of Redpanda's operator. Its command line has a file without a kind, but with this section.
const SHADOW_LINK: &str = "ShadowLink";
const SHADOW_LINK_SECTION: &str = "topic_metadata_sync_options";
/// Kubernetes allows no longer kind.
const KIND_BYTES_MAX: usize = 63;

pub struct Resource {
    pub kind: String,
}

impl Resource {
    /// Returns the resource that describes a replication, or else the first one. YAML is read by its lines, so that a
    /// template or a file with tabs is recognised too.
    pub fn find(text: &str) -> Option<Self> {
        let pretty = serde_json::from_str::<Value>(text).ok().map(|json| format!("{json:#}"));
        let mut fields = Vec::new();
        for line in pretty.as_deref().unwrap_or(text).split(['\n', '\r']) {
            let Some((name, value)) = line.split_once(':') else { continue };
            let depth = name.len() - name.trim_start().len();
            let value = value.split_whitespace().next().unwrap_or_default().trim_matches(['"', '\'', ',']);
            fields.push((name.trim().trim_matches(['"', '\'', '-', ' ']), value, depth));
        }
        if fields.iter().any(|(name, ..)| *name == SHADOW_LINK_SECTION) {
            return Some(Self { kind: SHADOW_LINK.to_owned() });
        }
        if fields.iter().all(|(name, ..)| *name != "apiVersion") {
            return None;
        }
        // Any other text may be part of a secret.
        let is_kind = |value: &str| {
            (1..=KIND_BYTES_MAX).contains(&value.len())
                && value.bytes().all(|byte| byte.is_ascii_alphanumeric())
        };
        let kinds = fields.into_iter().filter(|(name, value, _)| *name == "kind" && is_kind(value));
        let (_, kind, _) = kinds.min_by_key(|(_, kind, depth)| {
            (![CLUSTER_LINK, MIRROR_MAKER, SHADOW_LINK].contains(kind), *kind == "List", *depth)
        })?;
        Some(Self { kind: kind.to_owned() })
    }

    /// Returns true if the resource can contain the lines of another file.
    pub fn holds_files(&self) -> bool {
        ["ConfigMap", "Secret"].contains(&self.kind.as_str())
    }

    /// `expected` names the content that the command reads.
    pub fn refusal(&self, expected: &str) -> String {
        match self.kind.as_str() {
            CLUSTER_LINK => format!(
                "the file is Confluent's {CLUSTER_LINK} resource, which Lockstep does not read; check its clusters with \
                 their client properties files, and create its link with 'lockstep link create'"
            ),
            SHADOW_LINK => "the file is a shadow link of Redpanda, which Lockstep does not read; check its clusters with their \
                 client properties files, and create its link with 'lockstep link create'"
                .to_owned(),
            MIRROR_MAKER => {
                format!(
                    "the file is Strimzi's {MIRROR_MAKER} resource; convert it with 'lockstep import mm2 FILE'"
                )
            }
            kind => {
                format!("the file is a Kubernetes resource of the kind {kind}, but it must have {expected}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(text: &str) -> Option<String> {
        Resource::find(text).map(|resource| resource.kind)
    }

    #[test]
    fn a_resource_is_found_however_it_was_saved() {
        for text in [
            "apiVersion: platform.confluent.io/v1beta1\nkind: ClusterLink\nspec: {}",
            "# a link\r\n---\r\nkind: \"ClusterLink\" # east\r\n'apiVersion' : v1\r\n",
            "apiVersion: v1\rkind: Secret\r---\rapiVersion: v1\rkind:\tClusterLink\rname: {{ .Values.name }}",
            "apiVersion: v1\nitems:\n- kind: ClusterLink\nkind: List",
            r#"{"apiVersion":"v1","kind":"ClusterLink"}"#,
        ] {
            assert_eq!(kind(text).as_deref(), Some(CLUSTER_LINK), "{text}");
        }
        let shadow = "name: standby\ntopic_metadata_sync_options:\n  interval: 30s";
        assert_eq!(kind(shadow).as_deref(), Some(SHADOW_LINK));
        let owned = "apiVersion: v1\nmetadata:\n  ownerReferences:\n  - kind: Kafka\nkind: KafkaTopic";
        assert_eq!(kind(owned).as_deref(), Some("KafkaTopic"));
        for text in ["", "kind: ClusterLink", "# apiVersion: v1\nkind: A", "apiVersion: v1\nkind: hunter2!"] {
            assert_eq!(kind(text), None, "{text}");
        }
    }
}
