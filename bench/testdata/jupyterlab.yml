# JupyterLab for the case hibernate. make bench-deps installs it.
channels: [conda-forge]
dependencies:
  - jupyter_server=2.21.1
  - jupyterlab=4.6.4
  - python=3.13
