"""Runs a job's sites on one machine, one at a time, without daemons or a sandbox: `lepton simulate`.

`client` starts `host` in a new interpreter, which imports torch once (`preloading`) and forks a worker for each site
(`processes`, `sites`). `jobs` and `partition` prepare the job and the sites' data. `federation` then runs the daemon's
algorithm against the training contract in memory (`contract`), and `baselines` does so for each site alone. Everything
that these processes print reaches the client through `console`. The client and the host exchange a `request` and a
`result`.

`rehearsal` runs a study on several tables of one machine, also without daemons: `lepton.rehearse`.
"""
