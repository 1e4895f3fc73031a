# The release workflow installs the chart with these, on one small machine.
resources: {requests: {cpu: 100m}, limits: {memory: 512Mi}}
auth: {enabled: true}
