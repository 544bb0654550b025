# Values for a fleet whose API is on the pod network, with your own certificate and API keys. Create the two Secrets
# first, as described in README.md. lockstep/values.yaml describes all settings.

api:
  tlsSecret: lockstep-api-tls
  keysSecret: lockstep-api-keys
  expose: true

# The folder in which the chart mounts the Secrets that `credentials` lists.
secretsAllow: [/etc/lockstep/secrets]
# Replace `none` with URL prefixes such as https://login.example.net/ if a cluster uses OAuth.
tokenEndpointsAllow: [none]
