//! The routes for links, their configs and their committed offsets.

use api_model::{
    AlterConfigs, AlteredConfigs, CreateLink, DoctorReport, GroupOffsets, LateOffsets, LinkConfigRow,
    LinkRow, ResetGroup, ResetResult, SyncLateGroup, TaskRow,
};

use super::paths::{self, ALL, LinkName, Query};
use super::received::{Response, parse};
use super::{CHECK_TIME_MAX, ChangeOptions, Client};
use crate::failure::Failure;

/// The treatment of the mirrors that have not stopped when their link is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkDeletion {
    RequireStopped,
    FailOverMirrors,
    AbandonMirrors,
}

fn change_query(options: ChangeOptions) -> Query {
    Query::dry_run(options.dry_run).with("validate_link", !options.no_validate)
}

impl Client {
    pub fn links(&self, destination: Option<&str>) -> Response<Vec<LinkRow>> {
        parse(self.list(&paths::links(destination.unwrap_or(ALL)))?)
    }

    /// Returns the destination of each link with this name.
    pub fn destinations_of(&self, name: &str) -> Result<Vec<String>, Failure> {
        let mut links = self.get("/lockstep/v1/session")?["links"].take();
        // A node of 0.5.0 names its links only in the list, which assesses each of them.
        if links.is_null() {
            links = self.list(&paths::links(ALL))?;
        }
        let named = links.as_array().into_iter().flatten().filter(|link| link["link_name"] == name);
        Ok(named.filter_map(|link| Some(link["destination_cluster"].as_str()?.to_owned())).collect())
    }

    pub fn link(&self, link: &LinkName) -> Response<LinkRow> {
        parse(self.get(&link.path())?)
    }

    pub fn link_with_configs(&self, link: &LinkName) -> Response<(LinkRow, Vec<LinkConfigRow>)> {
        Ok(self.link(link)?.joined("configs", self.link_configs(link)?))
    }

    pub fn link_tasks(&self, link: &LinkName) -> Response<Vec<TaskRow>> {
        parse(self.get(&format!("{}?include_tasks=true", link.path()))?["tasks"].clone())
    }

    /// Creates a link. With `is_half`, a bidirectional link does not get its other direction.
    pub fn create_link(
        &self,
        link: &LinkName,
        body: &CreateLink,
        is_half: bool,
        options: ChangeOptions,
    ) -> Response<LinkRow> {
        let query = change_query(options).with("link_name", &link.name).flag("half", is_half);
        parse(self.post(&format!("{}{query}", paths::links(&link.destination)), body)?)
    }

    pub fn delete_link(&self, link: &LinkName, deletion: LinkDeletion, dry_run: bool) -> Response<LinkRow> {
        let query = Query::dry_run(dry_run)
            .flag("force", deletion == LinkDeletion::FailOverMirrors)
            .flag("abandon", deletion == LinkDeletion::AbandonMirrors);
        parse(self.delete(&format!("{}{query}", link.path()))?)
    }

    pub fn link_configs(&self, link: &LinkName) -> Response<Vec<LinkConfigRow>> {
        parse(self.list(&format!("{}/configs", link.path()))?)
    }

    /// Changes configs. The JSON of the result has only the altered rows.
    pub fn alter_link_configs(
        &self,
        link: &LinkName,
        body: &AlterConfigs,
        options: ChangeOptions,
    ) -> Response<AlteredConfigs> {
        let path = format!("{}/configs:alter{}", link.path(), change_query(options));
        Ok(parse::<AlteredConfigs>(self.put(&path, body)?)?.showing("data"))
    }

    pub fn group_offsets(&self, link: &LinkName) -> Response<GroupOffsets> {
        parse(self.get(&format!("{}/consumer-offsets", link.own_path()))?)
    }

    pub fn reset_group(&self, link: &LinkName, body: &ResetGroup) -> Response<ResetResult> {
        parse(self.post(&format!("{}/consumer-offsets:reset?include_result=true", link.own_path()), body)?)
    }

    pub fn sync_late_group(
        &self,
        link: &LinkName,
        body: &SyncLateGroup,
        dry_run: bool,
    ) -> Response<LateOffsets> {
        let path = format!("{}/consumer-offsets:sync-late{}", link.own_path(), Query::dry_run(dry_run));
        parse(self.post(&path, body)?)
    }

    pub fn check_link(&self, link: &LinkName, topic: Option<&str>) -> Response<DoctorReport> {
        let query = Query::default().optional("topic", topic);
        parse(self.get_slow(&format!("{}/doctor{query}", link.own_path()), CHECK_TIME_MAX)?)
    }
}
