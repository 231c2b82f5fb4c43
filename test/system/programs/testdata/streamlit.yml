# make test-programs installs this.
channels: [conda-forge]
dependencies:
  - python=3.12
  - streamlit=1.65.0
