//! The list of programs and Kubernetes versions. To add one, add it to [`PROGRAMS`], [`TOOLS`] or [`PREBUILT`].

use sha2::{Digest, Sha256};

/// A Go module that pins the sources of some programs.
///
/// `go install pkg@version` does not work for Kubernetes and etcd, because their go.mod files have `replace` lines. Each family
/// has its own module, so that their dependencies do not mix.
#[derive(Debug)]
pub(crate) struct Module {
    pub(crate) name: &'static str,
    pub(crate) go_mod: &'static str,
    pub(crate) go_sum: &'static str,
    /// Our own code: the name and content of each file.
    pub(crate) sources: &'static [(&'static str, &'static str)],
}

/// The Go module that a program is built from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    Etcd,
    Kubernetes,
    /// These programs are no part of a control plane. They have a folder of their own, and are not expected in
    /// `KUBEBUILDER_ASSETS`.
    Apart(Apart),
}

/// A family that is the same for every Kubernetes version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Apart {
    /// Our own programs that use client-go.
    ClientGo,
    /// Our own controller on controller-runtime, which only a benchmark needs.
    ControllerRuntime,
    /// Enforces network policies.
    KubeRouter,
}

impl Apart {
    fn module(self) -> &'static Module {
        match self {
            Self::ClientGo => &CLIENT_GO,
            Self::ControllerRuntime => &CONTROLLER_RUNTIME,
            Self::KubeRouter => &KUBE_ROUTER,
        }
    }
}

/// These programs only come prebuilt, from `hack/tools.sh`.
pub(crate) const TOOLS: [&str; 3] = ["helm", "helm-docs", "promtool"];

/// A program that can be built.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) package: &'static str,
    pub(crate) family: Family,
    /// Whether every control plane for tests needs it. The others are built when somebody asks for them.
    pub(crate) default: bool,
    /// How long its first build takes on two cores.
    pub(crate) minutes: u64,
}

/// The quickest builds come first, so that an error shows early.
pub(crate) const PROGRAMS: &[Program] = &[
    Program {
        name: "etcd",
        package: "go.etcd.io/etcd/server/v3",
        family: Family::Etcd,
        default: true,
        minutes: 1,
    },
    kubernetes("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver", true, 7),
    kubernetes(
        "kube-controller-manager",
        "k8s.io/kubernetes/cmd/kube-controller-manager",
        true,
        3,
    ),
    kubernetes("kubectl", "k8s.io/kubernetes/cmd/kubectl", true, 2),
    kubernetes("kube-proxy", "k8s.io/kubernetes/cmd/kube-proxy", false, 2),
    kubernetes("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler", false, 2),
    kubernetes("kubelet", "k8s.io/kubernetes/cmd/kubelet", false, 3),
    apart(
        "clientgo-elector",
        "controlplane.local/client-go",
        Apart::ClientGo,
    ),
    apart(
        "controller-runtime-controller",
        "controlplane.local/controller-runtime",
        Apart::ControllerRuntime,
    ),
    apart(
        "kube-router",
        "github.com/cloudnativelabs/kube-router/v2/cmd/kube-router",
        Apart::KubeRouter,
    ),
];

const fn apart(name: &'static str, package: &'static str, family: Apart) -> Program {
    Program {
        name,
        package,
        family: Family::Apart(family),
        default: false,
        minutes: 2,
    }
}

const fn kubernetes(name: &'static str, package: &'static str, default: bool, minutes: u64) -> Program {
    Program {
        name,
        package,
        family: Family::Kubernetes,
        default,
        minutes,
    }
}

const ETCD: Module = Module {
    name: "etcd",
    go_mod: include_str!("../modules/etcd/go.mod"),
    go_sum: include_str!("../modules/etcd/go.sum"),
    sources: &[],
};

const CLIENT_GO: Module = Module {
    name: "client-go",
    go_mod: include_str!("../modules/client-go/go.mod"),
    go_sum: include_str!("../modules/client-go/go.sum"),
    sources: &[("main.go", include_str!("../modules/client-go/main.go"))],
};

const CONTROLLER_RUNTIME: Module = Module {
    name: "controller-runtime",
    go_mod: include_str!("../modules/controller-runtime/go.mod"),
    go_sum: include_str!("../modules/controller-runtime/go.sum"),
    sources: &[("main.go", include_str!("../modules/controller-runtime/main.go"))],
};

const KUBE_ROUTER: Module = Module {
    name: "kube-router",
    go_mod: include_str!("../modules/kube-router/go.mod"),
    go_sum: include_str!("../modules/kube-router/go.sum"),
    sources: &[],
};

/// A Kubernetes version that Go builds.
#[derive(Debug)]
pub(crate) struct Kubernetes {
    /// The value of [`VARIABLE`] that selects it.
    pub(crate) minor: &'static str,
    /// The version that its programs report. This must be the version in `module`.
    pub(crate) version: &'static str,
    module: Module,
}

/// The versions that `hack/tools.sh` installs: the default, the oldest for the operator, and the oldest for the library.
const PREBUILT: [&str; 3] = ["1.34.3", "1.32.3", "1.18.8"];

/// The default on a machine that cannot install [`PREBUILT`].
const NEWEST: &Kubernetes = &Kubernetes {
    minor: "1.37",
    version: "v1.37.2",
    module: Module {
        name: "kubernetes",
        go_mod: include_str!("../modules/kubernetes/go.mod"),
        go_sum: include_str!("../modules/kubernetes/go.sum"),
        sources: &[],
    },
};

/// Selects the Kubernetes version, such as `1.37`.
pub(crate) const VARIABLE: &str = "LEASEWARDEN_KUBERNETES";

/// There is no such version to select.
#[derive(Debug, thiserror::Error)]
#[error(
    "{VARIABLE}={asked:?}: choose one of {} (prebuilt) or {} (built with Go)",
    PREBUILT.map(minor).join(", "),
    NEWEST.minor
)]
pub struct UnknownVersion {
    asked: String,
}

/// The ways to get a program, in the order in which they are tried.
#[derive(Debug)]
pub(crate) struct Sources {
    /// The tool of `hack/tools.sh` that has the program in its folder.
    pub(crate) prebuilt: Option<String>,
    pub(crate) built: Option<&'static Kubernetes>,
}

impl Sources {
    pub(crate) fn of(program: &Program) -> Result<Self, UnknownVersion> {
        match program.family {
            Family::Etcd | Family::Kubernetes => Self::named(&std::env::var(VARIABLE).unwrap_or_default()),
            Family::Apart(_) => Ok(Self {
                prebuilt: None,
                built: Some(NEWEST),
            }),
        }
    }

    /// The sources of a Kubernetes version. The empty name stands for the default.
    fn named(asked: &str) -> Result<Self, UnknownVersion> {
        let wanted = asked.trim_start_matches('v');
        let fits = |version: &str| asked.is_empty() || version == wanted || minor(version) == wanted;
        let prebuilt = PREBUILT.into_iter().find(|version| fits(version));
        let built = fits(NEWEST.version.trim_start_matches('v')).then_some(NEWEST);
        if prebuilt.is_none() && built.is_none() {
            return Err(UnknownVersion {
                asked: asked.to_owned(),
            });
        }
        let prebuilt = prebuilt.map(|version| format!("kube-apiserver@{version}"));
        Ok(Self { prebuilt, built })
    }
}

fn minor(version: &str) -> &str {
    version.rsplit_once('.').map_or(version, |(minor, _)| minor)
}

impl Kubernetes {
    pub(crate) fn module(&self, family: Family) -> &Module {
        match family {
            Family::Etcd => &ETCD,
            Family::Kubernetes => &self.module,
            Family::Apart(family) => family.module(),
        }
    }

    /// The linker flags. They set the version. Without it, the API server reports v0.0.0-master, which confuses kubectl and
    /// helm.
    pub(crate) fn ldflags(&self, family: Family) -> String {
        match family {
            Family::Etcd | Family::Apart(_) => "-s -w".to_owned(),
            Family::Kubernetes => {
                let version = self.version;
                let (major, minor) = self.minor.split_once('.').unwrap_or((self.minor, ""));
                format!(
                    "-s -w -X k8s.io/component-base/version.gitVersion={version} \
                     -X k8s.io/component-base/version.gitMajor={major} \
                     -X k8s.io/component-base/version.gitMinor={minor} \
                     -X k8s.io/client-go/pkg/version.gitVersion={version}"
                )
            }
        }
    }

    /// The name of a family's folder in the cache. It has a hash, so that new versions, flags or code never use old programs.
    /// etcd and Kubernetes share a folder. Each other family has its own, so a change there does not rebuild the control plane.
    pub(crate) fn cache_key(&self, family: Family) -> String {
        let (name, families) = match family {
            Family::Etcd | Family::Kubernetes => (
                self.version.trim_start_matches('v'),
                vec![Family::Etcd, Family::Kubernetes],
            ),
            Family::Apart(apart) => (apart.module().name, vec![family]),
        };
        let mut hash = Sha256::new();
        for family in families {
            let module = self.module(family);
            let flags = self.ldflags(family);
            let sources = module.sources.iter().map(|(_, code)| *code);
            for part in [module.go_mod, module.go_sum, &flags].into_iter().chain(sources) {
                hash.update(part.as_bytes());
                hash.update([0]);
            }
        }
        let hash = data_encoding::HEXLOWER.encode(&hash.finalize());
        format!("{name}-{}", &hash[..10])
    }
}

/// The program with this name.
pub(crate) fn program(name: &str) -> Option<&'static Program> {
    PROGRAMS.iter().find(|p| p.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEXT: Kubernetes = Kubernetes {
        minor: "1.38",
        version: "v1.38.0",
        module: Module { ..NEWEST.module },
    };

    #[test]
    fn the_version_that_programs_report_is_the_one_that_is_built() {
        let pin = format!("require k8s.io/kubernetes {}\n", NEWEST.version);
        assert!(NEWEST.module.go_mod.contains(&pin));
        assert!(NEWEST.version.starts_with(&format!("v{}.", NEWEST.minor)));
    }

    #[test]
    fn every_program_is_a_tool_of_its_module_or_the_module_itself() {
        for program in PROGRAMS {
            let module = NEWEST.module(program.family);
            let line = match program.family {
                Family::Apart(Apart::ClientGo | Apart::ControllerRuntime) => {
                    format!("\nmodule {}\n", program.package)
                }
                Family::Apart(Apart::KubeRouter) => format!("\ntool {}\n", program.package),
                _ => format!("\t{}\n", program.package),
            };
            assert!(module.go_mod.contains(&line), "{}", program.name);
        }
    }

    #[test]
    fn versions_have_caches_of_their_own() {
        let key = NEWEST.cache_key(Family::Kubernetes);
        assert!(key.starts_with("1.37.2-"));
        assert_ne!(key, NEXT.cache_key(Family::Kubernetes));
        assert_eq!(key, NEWEST.cache_key(Family::Etcd));
    }

    #[test]
    fn other_programs_have_one_cache_for_all_versions() {
        let all = [Apart::ClientGo, Apart::ControllerRuntime, Apart::KubeRouter];
        let mut keys = std::collections::BTreeSet::new();
        for family in all {
            let key = NEWEST.cache_key(Family::Apart(family));
            assert!(key.starts_with(&format!("{}-", family.module().name)));
            assert_eq!(key, NEXT.cache_key(Family::Apart(family)));
            keys.insert(key);
        }
        assert_eq!(keys.len(), all.len());
    }

    #[test]
    fn the_error_for_an_unknown_version_lists_the_known_ones() {
        let error = Sources::named("1.12").unwrap_err().to_string();
        assert!(
            ["1.12", "1.34", "1.37"]
                .iter()
                .all(|version| error.contains(version)),
            "{error}"
        );
    }
}
