# The programs of the node that come from conda-forge. make e2e-smoke-deps installs them.
# Kubernetes 1.35 is the last release that supports containerd 1.x, the version in Debian 12.
channels: [conda-forge]
dependencies:
  - kubernetes-client=1.34.3
  - kubernetes-helm=3.19.0
  - kubernetes-node=1.34.3
  - kubernetes-server=1.34.3
