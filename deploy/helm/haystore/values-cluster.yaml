# Three pods that each run all roles. It needs three nodes, and tolerates the loss of any one.
mode: machines
replicas: 2
podAntiAffinity: required
server:
  replicas: 3
  resources: {requests: {cpu: 250m, memory: 1Gi}, limits: {memory: 4Gi}}
