# The values that the first release did not have, for templates/_upgrade.tpl.
# Generated from values.yaml by `go test ./test/kube/chart -update`.
dashboard.enabled: true
dashboard.service: false
deploy.enabled: false
deploy.imagePullPolicy: "Always"
grafanaDashboards.enabled: false
grafanaDashboards.labels: {"grafana_dashboard":"1"}
hosts: []
logs.enabled: false
networkPolicy.from: []
networkPolicy.servicesFrom: []
podMonitor.enabled: false
podMonitor.interval: "30s"
podMonitor.labels: {}
podMonitor.selector: {}
podSecurityContext: {}
prometheusNamespaces: []
prometheusRule.enabled: false
prometheusRule.labels: {}
services.all: false
services.enabled: false
uninstall.startFunctions: false
