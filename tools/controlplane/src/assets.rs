//! Finds each program. It may come from the variables that other Kubernetes test tools use too (`KUBEBUILDER_ASSETS` and
//! `TEST_ASSET_*`). Otherwise it comes from the cache, and is installed or built if it is missing there.

use std::path::PathBuf;

use crate::versions::{Apart, Family, PROGRAMS, Program, Sources, TOOLS, UnknownVersion, program};
use crate::{build, cache, prebuilt};

const FOLDER: &str = "KUBEBUILDER_ASSETS";
const QUICK_WAY: &str =
    "To get it in seconds, install micromamba (https://mamba.readthedocs.io), and start again";

/// Why there is no such program.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It could not be built.
    #[error(transparent)]
    Build(#[from] build::Error),
    /// It could not be installed.
    #[error(transparent)]
    Install(#[from] prebuilt::Error),
    /// See [`UnknownVersion`].
    #[error(transparent)]
    Version(#[from] UnknownVersion),
    /// This version only exists prebuilt, and the machine has no installer for it.
    #[error("Go cannot build this version of {0}. {QUICK_WAY}")]
    OnlyPrebuilt(&'static str),
    /// One of the tools is missing, and the machine has no installer for it.
    #[error("this machine cannot install {0}. Set {variable}=FILE, or run `hack/tools.sh {0}` to see what is missing", variable = variable_of(.0))]
    NoInstaller(String),
    /// A variable names a file that does not exist.
    #[error("{variable} names {}, but there is no such file", file.display())]
    Missing {
        /// The variable.
        variable: String,
        /// The file that it names.
        file: PathBuf,
    },
    /// There is no program of this name.
    #[error("there is no program {0:?}. Choose one of: {known}", known = PROGRAMS.iter().map(|p| p.name).chain(TOOLS).collect::<Vec<_>>().join(", "))]
    Unknown(String),
}

/// The programs of a running control plane.
#[derive(Debug)]
pub(crate) struct Programs {
    pub(crate) etcd: PathBuf,
    pub(crate) apiserver: PathBuf,
    /// `None` if it is not wanted, or if the folder in `KUBEBUILDER_ASSETS` does not have it. The folder of envtest does not.
    pub(crate) controller_manager: Option<PathBuf>,
}

impl Programs {
    /// Finds the programs, and builds missing ones. With the controller manager, this builds kubectl too, because a test may
    /// need it later. Blocks.
    pub(crate) fn find(controller_manager: bool) -> Result<Self, Error> {
        let (etcd, apiserver) = (locate("etcd")?, locate("kube-apiserver")?);
        if let Some(kubectl) = program("kubectl").filter(|p| controller_manager && given(p.name).is_none()) {
            cached(kubectl)?;
        }
        let controller_manager = match controller_manager.then(|| locate("kube-controller-manager")) {
            None => None,
            Some(Err(Error::Missing { variable, .. })) if variable == FOLDER => None,
            Some(found) => Some(found?),
        };
        Ok(Self {
            etcd,
            apiserver,
            controller_manager,
        })
    }
}

/// Returns the path of a program, and installs or builds it if necessary. Blocks.
pub fn locate(name: &str) -> Result<PathBuf, Error> {
    match given(name) {
        Some((_, file)) if file.exists() => Ok(file),
        Some((variable, file)) => Err(Error::Missing { variable, file }),
        None => get(name),
    }
}

fn get(name: &str) -> Result<PathBuf, Error> {
    match program(name) {
        Some(program) => cached(program),
        None if TOOLS.contains(&name) => {
            prebuilt::ensure(name)?.ok_or_else(|| Error::NoInstaller(name.to_owned()))
        }
        None => Err(Error::Unknown(name.to_owned())),
    }
}

fn cached(program: &'static Program) -> Result<PathBuf, Error> {
    let sources = Sources::of(program)?;
    if let Some(tool) = &sources.prebuilt
        && let Some(file) = prebuilt::ensure(tool)?
    {
        return Ok(file.with_file_name(program.name));
    }
    let kubernetes = sources.built.ok_or(Error::OnlyPrebuilt(program.name))?;
    Ok(build::ensure(
        kubernetes,
        program,
        sources.prebuilt.map(|_| QUICK_WAY),
    )?)
}

/// Installs or builds these programs. Without names, it gets those of a control plane. Returns their paths. It ignores
/// `KUBEBUILDER_ASSETS` and `TEST_ASSET_*`. Blocks.
pub fn build_programs(names: &[String]) -> Result<Vec<PathBuf>, Error> {
    if names.is_empty() {
        PROGRAMS.iter().filter(|p| p.default).map(cached).collect()
    } else {
        names.iter().map(|name| get(name)).collect()
    }
}

/// The kubectl to run. If it is not in the cache, this is the one in `PATH`.
pub(crate) fn kubectl() -> PathBuf {
    let in_cache = |kubectl: &Program| {
        let sources = Sources::of(kubectl).ok()?;
        Some(match sources.prebuilt.as_deref().and_then(prebuilt::path) {
            Some(file) => file.with_file_name(kubectl.name),
            None => cache::folder(sources.built?, kubectl.family)?.join(kubectl.name),
        })
    };
    program("kubectl")
        .and_then(|kubectl| {
            given(kubectl.name)
                .map(|(_, file)| file)
                .or_else(|| in_cache(kubectl))
        })
        .filter(|file| file.exists())
        .unwrap_or_else(|| PathBuf::from("kubectl"))
}

pub(crate) fn variable_of(name: &str) -> String {
    format!("TEST_ASSET_{}", name.to_uppercase().replace('-', "_"))
}

/// The variable that names this program, and the file.
fn given(name: &str) -> Option<(String, PathBuf)> {
    let value = |name: &str| {
        std::env::var_os(name)
            .filter(|v| !v.is_empty())
            .map(PathBuf::from)
    };
    let variable = variable_of(name);
    let family = program(name).map(|program| program.family);
    match value(&variable) {
        Some(file) => Some((variable, file)),
        None if family == Some(Family::Apart(Apart::ClientGo)) => None,
        None => {
            let file = value(FOLDER)?.join(name);
            // The programs of a control plane must fit each other. Others, such as Helm, may come from the cache.
            let optional = matches!(family, None | Some(Family::Apart(_)));
            (!optional || file.exists()).then(|| (FOLDER.to_owned(), file))
        }
    }
}
