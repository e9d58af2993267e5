//! Tells the [`Labeler`] when the command leads.

use tokio::sync::watch;

use super::Args;
use crate::{
    Leadership,
    election::Permissions,
    program::label::{LabelTask, Labeler, Lead},
};

/// The label of this Pod. Without `--label-leader`, nothing reads it.
#[derive(Default)]
pub(super) struct Label {
    lead: watch::Sender<Option<Lead>>,
    task: Option<LabelTask>,
    pub(super) permissions: Permissions,
}

impl Label {
    pub(super) fn start(labeler: Labeler) -> Self {
        let (lead, current) = watch::channel(None);
        let permissions = labeler.check_permissions();
        let task = labeler.start(current.clone(), move || {
            current.borrow().iter().cloned().collect()
        });
        Self {
            lead,
            task: Some(task),
            permissions,
        }
    }

    pub(super) fn lead(&self, args: &Args, leadership: &Leadership) {
        self.lead.send_replace(Some(Lead {
            stream: args.stream.clone(),
            token: leadership.token(),
            is_service: !args.is_job(),
            is_ready: args.probe.is_none(),
        }));
    }

    pub(super) fn set_ready(&self) {
        self.lead.send_modify(|lead| {
            if let Some(lead) = lead {
                lead.is_ready = true;
            }
        });
    }

    pub(super) fn end(&self) {
        self.lead.send_replace(None);
    }

    pub(super) async fn stop(self) {
        if let Some(task) = self.task {
            task.stop().await;
        }
    }
}
