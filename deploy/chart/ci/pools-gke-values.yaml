# Pools by their labels, and two of the chart's, with GKE's gateway: helm install convoy deploy/chart
poolSelector: team=a,tier=production
pools:
- {name: chat, matchLabels: {app: chat}}
- {name: code, matchLabels: {app: code}, targetPorts: [{number: 8080}]}
provider: {name: gke}
