//! Tells the [`Labeler`] when the command leads.

use std::error::Error;

use tokio::sync::watch;

use crate::{
    Leadership,
    program::{
        cli::run::Args,
        label::{LabelTask, Labeler, Lead},
    },
};

/// The label of this Pod. Without `--label-leader`, nothing reads it.
#[derive(Default)]
pub(super) struct Label {
    lead: watch::Sender<Option<Lead>>,
    task: Option<LabelTask>,
}

impl Label {
    pub(super) async fn start(args: &Args) -> Result<Self, Box<dyn Error>> {
        if !args.label_leader {
            return Ok(Self::default());
        }
        let labeler = Labeler::new(&args.store, Some(&args.stream)).await?;
        let (lead, current) = watch::channel(None);
        let task = labeler.start(current.clone(), move || {
            current.borrow().iter().cloned().collect()
        });
        Ok(Self {
            lead,
            task: Some(task),
        })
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
