# Three functions as processes. Commands are relative to this file; `make run` builds
# them. All functions start at zero replicas.
functions:
  # An HTTP server on $PORT, which weir chooses. Without weir/max, one copy of it runs.
  hello:
    fprocess: ../bin/functions/hello
    environment:
      mode: http
    annotations:
      weir/zero: "true"
      weir/zero-after: 1m

  # A program that is started for each request.
  wc:
    fprocess: ../bin/functions/wc
    environment:
      mode: streaming
      max_inflight: 20
    annotations:
      weir/zero: "true"
      weir/zero-after: 1m

  # Each replica processes up to five requests at the same time. weir starts more when
  # there are more than four per replica, because weir/max allows copies.
  slow:
    fprocess: ../bin/functions/slow
    environment:
      mode: http
      max_inflight: 5
      write_timeout: 65s
      exec_timeout: 65s
    annotations:
      weir/target: "4"
      weir/target-proportion: "1.0"
      weir/max: "10"
      weir/zero: "true"
      weir/zero-after: 20s

  # A function that runs elsewhere. weir forwards requests to it, but does not scale it:
  #   other:
  #     url: http://127.0.0.1:3000
