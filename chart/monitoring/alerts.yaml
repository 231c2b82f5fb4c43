groups:
  - name: weir
    rules:
      - alert: WeirHasNoLeader
        expr: absent(weir_leading == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No instance of weir is the leader, so functions are not scaled by load.
          description: Check that weir runs and is scraped. Its log says why the leader election fails.
      - alert: WeirLacksMemory
        expr: sum by (instance) (rate(weir_memory_holds_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The memory of weir at {{ $labels.instance }} is short, so calls wait and new requests may get 503."
          description: Raise resources.limits.memory in weir's chart, or run more instances.
      - alert: FunctionDoesNotStart
        expr: max by (function_name) (gateway_service_count) > 0 and max by (function_name) (gateway_service_ready_count) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.function_name }} has replicas, but no ready pod."
          description: The dashboard of weir and /system/function/NAME show the reason for each pod.
      - alert: FunctionFails
        # 499 is a client that has left. That is also the normal end of an event stream, so it needs a larger share.
        expr: |
          sum by (function_name) (rate(gateway_function_invocation_total{code=~"5..|499"}[5m]))
            / sum by (function_name) (rate(gateway_function_invocation_total[5m])) > 0.8
          or sum by (function_name) (rate(gateway_function_invocation_total{code=~"5.."}[5m]))
            / sum by (function_name) (rate(gateway_function_invocation_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.function_name }} fail, or their clients give up."
          description: See the log of the function. weir_refusals_total counts the errors that come from weir.
      - alert: FunctionRequestsWait
        # Async calls also wait in the gateway, which is normal.
        expr: |
          sum by (function_name) (weir_held_requests) > 0
            unless sum by (function_name) (weir_held_requests) <= sum by (function_name) (queue_worker_pending_messages)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.function_name }} have been waiting for pods for ten minutes."
          description: Raise weir/max or max_inflight, or find out what has become slow.
      - alert: FunctionKeepsSurplus
        # The reason is left out, so that the time goes on when it changes. A blocked zero counts too.
        expr: max by (function_name) (weir_surplus_replicas) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.function_name }} has had more replicas than it needs for 30 minutes, now {{ $value }} too many."
          description: They hold their resources until the cause is removed. weir status NAME and the Event SurplusReplicas name it.
      - alert: AsyncQueueGrows
        expr: max by (function_name) (queue_worker_pending_messages) > 100 and max by (function_name) (deriv(queue_worker_pending_messages[15m])) >= 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} async calls of {{ $labels.function_name }} wait, and their number does not fall."
          description: Raise weir/max, or check that pods start. After WEIR_ASYNC_MAX_AGE, calls become dead letters.
      - alert: AsyncRetriesSlowed
        # The gauge has gaps, and its cause can change. By default, weir waits 20 minutes for the end of an outage.
        expr: max by (function_name) (max_over_time(weir_async_retries_slowed[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Many async calls of {{ $labels.function_name }} fail, so their retries have been slowed for ten minutes."
          description: >-
            weir status NAME shows the cause. For a limit behind the function, set weir/async-concurrency or weir/async-rate.
            End an outage before its calls become dead letters, or raise weir/retry-max-wait.
      - alert: AsyncCallsFailed
        # increase() misses the first event of a series, and those in a long gap between scrapes. So a series also counts
        # if it differs from its last known value, or if a successful scrape lacked it, as after a restart.
        expr: |
          sum by (function_name) (increase(weir_async_dead_letters_total[15m])) > 0
            or sum by (function_name) (
              weir_async_dead_letters_total unless weir_async_dead_letters_total == last_over_time(weir_async_dead_letters_total[1d] offset 15m)
              or (weir_async_dead_letters_total unless weir_async_dead_letters_total offset 15m) and on (job, instance) up offset 15m == 1
            ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Async calls of {{ $labels.function_name }} have become dead letters."
          description: The dashboard of weir and /system/dead-letters show why, and can send them again.
      - alert: AsyncStoreAway
        # A store can also respond and yet fail to write.
        expr: |
          min by (instance) (weir_async_store_up) == 0
            or sum by (instance) (rate(weir_refusals_total{reason="queue_away"}[2m])) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the store of async calls, and rejects them."
          description: The log of weir says why. Check the NATS servers, their disks and the network between them, or WEIR_DATA_DIR.
      - alert: AsyncStoreFull
        # See AsyncCallsFailed.
        expr: |
          sum by (function_name) (increase(weir_refusals_total{reason="queue_full"}[5m])) > 0
            or sum by (function_name) (
              weir_refusals_total{reason="queue_full"} unless weir_refusals_total == last_over_time(weir_refusals_total{reason="queue_full"}[1d] offset 5m)
              or (weir_refusals_total{reason="queue_full"} unless weir_refusals_total offset 5m) and on (job, instance) up offset 5m == 1
            ) > 0
        labels: {severity: critical}
        annotations:
          summary: "Async calls of {{ $labels.function_name }} are rejected because the queue is full."
          description: Check that the function runs, free disk space, or raise WEIR_ASYNC_MAX_CALLS or WEIR_ASYNC_MAX_STORE.
      - alert: AsyncStoreLostData
        # See AsyncCallsFailed.
        expr: |
          max by (stream) (increase(weir_async_store_losses_total[1h])) > 0
            or max by (stream) (
              weir_async_store_losses_total unless weir_async_store_losses_total == last_over_time(weir_async_store_losses_total[1d] offset 1h)
              or (weir_async_store_losses_total unless weir_async_store_losses_total offset 1h) and on (job, instance) up offset 1h == 1
            ) > 0
        labels: {severity: critical}
        annotations:
          summary: "The store has lost data of weir's stream {{ $labels.stream }}."
          description: The log of weir says what is lost. Send lost calls again. Check the disk, or give the NATS servers persistent volumes and three replicas.
  - name: fwatchdog
    rules:
      - alert: FunctionPodFails
        # Like FunctionFails, but includes direct calls. Rejections for lack of resources have their own alerts.
        expr: |
          (
            sum by (namespace, pod) (rate(http_requests_total{code="499"}[5m]))
              / sum by (namespace, pod) (rate(http_requests_total[5m])) > 0.8
            or (
              sum by (namespace, pod) (rate(http_requests_total{code=~"5.."}[5m]))
                - (sum by (namespace, pod) (rate(watchdog_rejected_total{reason!~"inflight|handler"}[5m]))
                  or 0 * sum by (namespace, pod) (watchdog_ready))
            ) / sum by (namespace, pod) (rate(http_requests_total[5m])) > 0.05
          ) and on (namespace, pod) watchdog_ready
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.pod }} fail, or their clients give up."
          description: The log of the pod has the status and the duration of each request.
      - alert: FunctionRejectsRequests
        # A rejection that weir retries reaches no client. Retries have no label for the pod, so totals are compared.
        expr: |
          sum by (namespace, pod) (rate(watchdog_rejected_total{reason!~"draining|handler"}[5m]))
            / sum by (namespace, pod) (rate(http_requests_total[5m])) > 0.05
          and on (namespace, pod) watchdog_ready
          unless on () sum(rate(weir_repeats_total{cause="refused"}[5m])) >= 0.9 * sum(rate(watchdog_rejected_total[5m]))
        # The rates show a burst for five minutes after its end.
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} rejects {{ $value | humanizePercentage }} of its requests."
          description: Add replicas, or find out what has become slow.
      - alert: FunctionLacksResources
        expr: |
          sum by (namespace, pod, reason) (rate(watchdog_rejected_total{reason=~"memory|fds|pids|disk"}[5m])) > 0
            or sum by (namespace, pod, reason) (
              label_replace(rate(watchdog_held_seconds_total{cause=~"memory|fds|pids|disk"}[5m]), "reason", "$1", "cause", "(.*)")) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} delays or rejects requests for lack of {{ $labels.reason }}."
          description: Lower max_inflight, raise the limit of the container, or look for a leak.
      - alert: FunctionNotReady
        # A full pod is not ready either, but it runs requests.
        expr: |
          avg_over_time(watchdog_ready[10m])
            + avg_over_time(http_requests_in_flight[10m]) - avg_over_time(watchdog_requests_held[10m]) < 0.5
          and watchdog_ready
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} was neither ready nor running requests for more than half of the last ten minutes."
          description: Its log and its /_/ready say why.
