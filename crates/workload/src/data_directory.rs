//! The data directory of a unit: its data set, and the pinned and preserved ones. It is the same with all backends.
//!
//! Every method is safe to repeat.

use std::path::PathBuf;

use serde::{Serialize, de::DeserializeOwned};

use crate::files::{self, blocking};
use crate::{
    Backend as _, DataPresence, Keep, Pin, PreservedSet, Workload, WorkloadError, beneath, data,
    loading, log_gap, pinned, preserved, snapshot,
};

/// Returns the answer of the model, which has no real files.
macro_rules! if_simulated {
    ($self:ident, $model:pat => $answer:expr) => {
        #[cfg(feature = "simulation")]
        if let Workload::Simulated($model) = $self {
            return $answer;
        }
    };
}

impl Workload {
    /// Preserves the data set under a name with the time and `label`; `None` if there is no data.
    ///
    /// The preserved set becomes visible only when it is complete. Then older sets beyond the limit are deleted.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::NoSpaceToPreserve`] if a second copy would not fit. Nothing has changed then.
    pub async fn preserve_data(
        &self,
        label: &str,
        keep: Keep,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        if_simulated!(self, model => model.preserve_data(label, keep));
        let (layout, label) = (self.layout().clone(), label.to_owned());
        blocking(move || preserved::preserve_data(&layout, &label, keep, None)).await
    }

    /// Preserves the snapshot with the copy of a live import. Only then does it delete the `outdated` set, if this unit
    /// has that.
    ///
    /// # Errors
    ///
    /// As [`Self::preserve_data`].
    pub async fn preserve_imported(
        &self,
        outdated: Option<PathBuf>,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        let (label, keep) = (preserved::LIVE_IMPORT, Keep::Snapshot);
        if_simulated!(self, model => model.preserve_data(label, keep));
        let layout = self.layout().clone();
        blocking(move || preserved::preserve_data(&layout, label, keep, outdated.as_deref())).await
    }

    /// Deletes the append-only file of a stopped server, all parts at once.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be deleted.
    pub async fn discard_log(&self) -> Result<(), WorkloadError> {
        if_simulated!(self, model => model.discard_log());
        let layout = self.layout().clone();
        blocking(move || data::discard_log(&layout)).await
    }

    /// Fills the gaps that a full disk has left in the append-only file of a stopped server. Returns the repaired parts.
    ///
    /// The caller makes sure that the machine has not lost power since. That can leave zeros in place of commands.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if a part cannot be read or written.
    pub async fn fill_log_gaps(&self) -> Result<Vec<PathBuf>, WorkloadError> {
        if_simulated!(self, _ => Ok(Vec::new()));
        let layout = self.layout().clone();
        blocking(move || log_gap::fill(&layout)).await
    }

    /// Returns how many bytes this user can still write to the storage.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the system does not report it.
    #[allow(clippy::unused_async, reason = "it is called like its siblings")]
    pub async fn free_space_bytes(&self) -> Result<u64, WorkloadError> {
        if_simulated!(self, model => model.free_space_bytes());
        files::free_space_bytes(self.layout().storage())
    }

    /// Returns which data is in the data directory.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be read.
    pub async fn data_presence(&self) -> Result<DataPresence, WorkloadError> {
        if_simulated!(self, model => model.data_presence());
        let layout = self.layout().clone();
        blocking(move || data::presence(&layout)).await
    }

    /// Checks that a server can use the data directory, by writing a small file among other things.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::DataDir`] with the reason and a remedy.
    pub async fn check_data_dir(&self) -> Result<(), WorkloadError> {
        if_simulated!(self, model => model.check_data_dir());
        let layout = self.layout().clone();
        blocking(move || data::check(&layout).map_err(WorkloadError::from)).await
    }

    /// Records that the server is about to load the data set.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if its files cannot be listed or the record cannot be written.
    pub async fn begin_loading(&self) -> Result<(), WorkloadError> {
        if_simulated!(self, _ => Ok(()));
        let layout = self.layout().clone();
        blocking(move || loading::begin(&layout)).await
    }

    /// Records that the server has loaded the data set, or ended for a reason other than its files.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the record cannot be removed.
    pub async fn end_loading(&self) -> Result<(), WorkloadError> {
        if_simulated!(self, _ => Ok(()));
        let layout = self.layout().clone();
        blocking(move || loading::end(&layout)).await
    }

    /// Records the server's error message about a data set that it cannot read.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if its files cannot be listed or the record cannot be written.
    pub async fn record_unreadable(&self, message: &str) -> Result<(), WorkloadError> {
        if_simulated!(self, _ => Ok(()));
        let (layout, message) = (self.layout().clone(), message.to_owned());
        blocking(move || loading::failed(&layout, &message)).await
    }

    /// Returns why the server cannot read the data set; `None` if it may try.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the files cannot be listed.
    pub async fn unreadable(&self) -> Result<Option<String>, WorkloadError> {
        if_simulated!(self, _ => Ok(None));
        let layout = self.layout().clone();
        blocking(move || loading::trouble(&layout)).await
    }

    /// Prepares links to the files of the data set, unless the current files are pinned already.
    ///
    /// The caller checks that the server has been the primary until then, and confirms with [`Self::confirm_pin`].
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the files cannot be linked or the server is replacing them.
    pub async fn pin(&self) -> Result<Pin, WorkloadError> {
        if_simulated!(self, model => model.pin());
        let layout = self.layout().clone();
        blocking(move || pinned::prepare(&layout)).await
    }

    /// Replaces the pinned data set with the one that [`Self::pin`] prepared.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if nothing was prepared.
    pub async fn confirm_pin(&self) -> Result<(), WorkloadError> {
        if_simulated!(self, model => model.confirm_pin());
        let layout = self.layout().clone();
        blocking(move || pinned::confirm(&layout)).await
    }

    /// Returns the replication id and the offset in bytes of the live snapshot;
    /// `None` if there is none or it does not contain them.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the blocking task fails.
    pub async fn saved_position(&self) -> Result<Option<(String, u64)>, WorkloadError> {
        if_simulated!(self, model => model.saved_position());
        let path = self.layout().snapshot();
        blocking(move || Ok(snapshot::position(&path))).await
    }

    /// Writes the description of the pinned data set.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if no data set is pinned.
    pub async fn write_about_pinned(&self, about: &[u8]) -> Result<(), WorkloadError> {
        if_simulated!(self, model => model.write_about_pinned(about));
        let (layout, about) = (self.layout().clone(), about.to_owned());
        blocking(move || pinned::describe(&layout, &about)).await
    }

    /// Reads the description of the pinned data set; `None` if there is none.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be read.
    pub async fn read_about_pinned(&self) -> Result<Option<Vec<u8>>, WorkloadError> {
        if_simulated!(self, model => model.read_about_pinned());
        let layout = self.layout().clone();
        blocking(move || pinned::about(&layout)).await
    }

    /// Deletes the links of the pinned data set, if there is one.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if they cannot be deleted.
    pub async fn unpin(&self) -> Result<(), WorkloadError> {
        if_simulated!(self, model => model.unpin());
        let layout = self.layout().clone();
        blocking(move || pinned::unpin(&layout)).await
    }

    /// Turns the pinned data set into a preserved one with the description `about`; `None` if no data set is pinned.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be renamed.
    pub async fn preserve_pinned_as(
        &self,
        label: &str,
        about: &[u8],
    ) -> Result<Option<PathBuf>, WorkloadError> {
        if_simulated!(self, model => model.preserve_pinned_as(label, about));
        let (layout, label, about) = (self.layout().clone(), label.to_owned(), about.to_owned());
        blocking(move || pinned::preserve(&layout, &label, &about)).await
    }

    /// Lists the preserved data sets, oldest first.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the blocking task fails.
    pub async fn preserved_sets(&self) -> Result<Vec<PreservedSet>, WorkloadError> {
        if_simulated!(self, model => model.preserved_sets());
        let layout = self.layout().clone();
        blocking(move || Ok(preserved::list(&layout))).await
    }

    /// Reads the identity document next to the data; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::Document`] if it does not have the expected form.
    pub async fn read_identity<T: DeserializeOwned>(&self) -> Result<Option<T>, WorkloadError> {
        let path = self.layout().identity();
        let Some(bytes) = self.read(&path).await? else {
            return Ok(None);
        };
        serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|source| WorkloadError::Document { path, source })
    }

    /// Replaces the identity document next to the data.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::Document`] if it cannot be converted to JSON, [`WorkloadError::File`] if it cannot be written.
    pub async fn write_identity<T: Serialize>(&self, document: &T) -> Result<(), WorkloadError> {
        let path = self.layout().identity();
        match serde_json::to_vec_pretty(document) {
            Ok(bytes) => self.write(&path, &bytes, 0o600).await,
            Err(source) => Err(WorkloadError::Document { path, source }),
        }
    }

    /// Returns the error for a data set that the server cannot read, with a remedy for the user.
    #[must_use]
    pub fn unreadable_error(&self, reason: String) -> WorkloadError {
        let layout = self.layout();
        let manifest = layout.append_only_manifest();
        let log = beneath::metadata(&manifest).is_ok();
        let repair = if !log || reason.contains("RDB") || reason.contains("CRITICAL") {
            "put a backup in its place, or remove what is damaged".to_owned()
        } else {
            format!("run `valkey-check-aof --fix {}`", manifest.display())
        };
        WorkloadError::Unreadable {
            reason,
            data: layout.data(),
            repair,
        }
    }

    /// Returns whether the live snapshot has the replication id `history`.
    ///
    /// If so, the data set continues that history, even if its files have changed since they were pinned.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the blocking task fails.
    pub async fn is_of_history(&self, history: &str) -> Result<bool, WorkloadError> {
        let found = self.saved_position().await?;
        Ok(found.is_some_and(|(of, _)| of == history))
    }

    /// Writes a description of the pinned data set.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if no data set is pinned,
    /// [`WorkloadError::Document`] if `about` cannot be converted to JSON.
    pub async fn describe_pinned<T: Serialize>(&self, about: &T) -> Result<(), WorkloadError> {
        let about = self.document(about)?;
        self.write_about_pinned(&about).await
    }

    /// Reads the description of the pinned data set; `None` if no data set is pinned or it has no description.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be read.
    pub async fn pinned<T: DeserializeOwned>(&self) -> Result<Option<T>, WorkloadError> {
        let about = self.read_about_pinned().await?;
        Ok(about.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Turns the pinned data set into a preserved one, like
    /// [`Self::preserve_data`]; `None` if no data set is pinned.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be renamed,
    /// [`WorkloadError::Document`] if `about` cannot be converted to JSON.
    pub async fn preserve_pinned<T: Serialize>(
        &self,
        label: &str,
        about: &T,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        let about = self.document(about)?;
        self.preserve_pinned_as(label, &about).await
    }

    fn document<T: Serialize>(&self, document: &T) -> Result<Vec<u8>, WorkloadError> {
        serde_json::to_vec_pretty(document).map_err(|source| WorkloadError::Document {
            path: self.layout().kept(),
            source,
        })
    }
}
