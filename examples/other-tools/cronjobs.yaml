# Apply this in weir's namespace: see docs/guides/other-tools.md.

# Calls report at 02:00.
apiVersion: batch/v1
kind: CronJob
metadata: {name: call-report}
spec:
  schedule: "0 2 * * *"
  timeZone: Etc/UTC
  jobTemplate:
    spec:
      activeDeadlineSeconds: 540 # all tries end within the ten minutes for which weir remembers their key
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext: {runAsNonRoot: true, runAsUser: 12000, seccompProfile: {type: RuntimeDefault}}
          containers:
            - name: curl
              image: curlimages/curl:8.11.1
              command: [curl, -fsS, -m, "30", --retry, "8", --retry-all-errors, -H, "Idempotency-Key: $(JOB_UID)", -d, nightly, "http://weir:8080/async-function/report"]
              env:
                - name: JOB_UID # random, and the same in all pods of a Job
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']"}}
              securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
