openapi: 3.0.3
info:
  title: Asynchronous calls of weir
  version: "1"
  description: |
    These routes queue calls of functions, return their results, and manage the calls that have failed (dead letters).

    Later versions of weir may add fields and error codes, so ignore those that you do not know.
  license: {name: MIT}
externalDocs:
  url: https://github.com/weir-run/weir/blob/main/docs/reference/async-api.md
servers:
  - url: http://localhost:8080
security:
  - password: []
  - ownerKey: []
tags:
  - {name: calls, description: "Queue, read and cancel single calls."}
  - {name: queues, description: Work with all calls of a function.}
  - {name: dead letters, description: "List, resend and delete the calls that have failed."}

paths:
  /async-function/{name}:
    post:
      operationId: submitCall
      tags: [calls]
      summary: Queue a call
      description: |
        weir stores the request, and later sends it to the function with its query, headers and body.
        Other HTTP methods queue a call in the same way. A key is needed only if the function has the annotation `weir/keys`.
      security: [{}, {bearerKey: []}, {headerKey: []}, {password: []}, {ownerKey: []}]
      parameters:
        - $ref: "#/components/parameters/Name"
        - $ref: "#/components/parameters/CallID"
        - $ref: "#/components/parameters/CallbackURL"
        - $ref: "#/components/parameters/IdempotencyKey"
      requestBody: {$ref: "#/components/requestBodies/Call"}
      responses: &submitResponses
        "202": {$ref: "#/components/responses/Accepted"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "422": {$ref: "#/components/responses/KeyReused"}
        5XX: {$ref: "#/components/responses/Unavailable"}
      callbacks:
        result: {$ref: "#/components/callbacks/Result"}
    delete:
      operationId: cancelCallAsInOpenFaaS
      tags: [calls]
      summary: Cancel a call, for clients of OpenFaaS and SlimFaas
      description: |
        This is the same as `DELETE /async-call/{id}`, unless a function has this name. In that case, weir queues
        a call with the method DELETE, and responds with 202. An owner's key cannot cancel calls here.
      parameters:
        - name: name
          in: path
          required: true
          description: The ID of a call, or an `X-Call-Id`.
          schema: {type: string}
      responses:
        "200":
          description: The call has been canceled.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Call"}
        "202": {$ref: "#/components/responses/Accepted"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Conflict"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /async-function/{name}/{path}:
    post:
      operationId: submitCallWithPath
      tags: [calls]
      summary: Queue a call for a path of the function
      description: This is the same as `POST /async-function/{name}`, but the function gets the given path instead of `/`.
      security: [{}, {bearerKey: []}, {headerKey: []}, {password: []}, {ownerKey: []}]
      parameters:
        - $ref: "#/components/parameters/Name"
        - name: path
          in: path
          required: true
          description: The path for the function. It may contain slashes, and weir passes it on without decoding it.
          schema: {type: string}
        - $ref: "#/components/parameters/CallID"
        - $ref: "#/components/parameters/CallbackURL"
        - $ref: "#/components/parameters/IdempotencyKey"
      requestBody: {$ref: "#/components/requestBodies/Call"}
      responses: *submitResponses
      callbacks:
        result: {$ref: "#/components/callbacks/Result"}

  /async-call/{id}:
    parameters:
      - $ref: "#/components/parameters/ID"
    get:
      operationId: getCall
      tags: [calls]
      summary: Get the state and the result of a call
      description: Anyone who knows the ID can read the result. It expires after `WEIR_ASYNC_RESULT_TIME`.
      security: []
      responses:
        "200":
          description: The current state of the call.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Call"}
        "404": {$ref: "#/components/responses/NotFound"}
        5XX: {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: cancelCall
      tags: [calls]
      summary: Cancel a call
      description: |
        A waiting call never runs, and the connection of a running call is closed. An `X-Call-Id` in place of the ID
        cancels all calls that have it, which can be slow if the queue is long.
      responses:
        "200":
          description: The call has been canceled. Its state is `failed`, and its reason is `cancelled`.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Call"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Conflict"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /weir-progress/{token}:
    parameters:
      - name: token
        in: path
        required: true
        description: The end of the URL that the handler has got in the header `X-Weir-Progress-Url`.
        schema: {type: string}
    post:
      operationId: reportProgress
      tags: [calls]
      summary: Report the progress of a running attempt
      description: Only the handler sends this request, and only to the URL that it has got with the attempt.
      security: []
      requestBody:
        description: The text, with any `Content-Type`. weir keeps its first 200 bytes, as one line. An empty text removes the report.
        content:
          text/plain:
            schema: {type: string}
      responses:
        "204": {description: The text has replaced the attempt's earlier report.}
        "400": {$ref: "#/components/responses/Invalid"}
        "404": {$ref: "#/components/responses/NotFound"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /system/async-calls/{id}:
    parameters:
      - $ref: "#/components/parameters/ID"
    get:
      operationId: getRequest
      tags: [calls]
      summary: Get the request of an unfinished call or a dead letter
      responses:
        "200":
          description: The beginning of the request.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/RequestPreview"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "404": {$ref: "#/components/responses/NotFound"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /system/async-calls:
    get:
      operationId: listCalls
      tags: [queues]
      summary: List the unfinished calls of a function
      parameters:
        - $ref: "#/components/parameters/Function"
        - $ref: "#/components/parameters/After"
        - $ref: "#/components/parameters/Limit"
      responses:
        "200":
          description: One page of calls, beginning with the oldest.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/CallPage"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        5XX: {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: cancelCalls
      tags: [queues]
      summary: Cancel all calls of a function
      description: One request cancels calls for about two seconds. If the response has `next`, repeat the request with `after`.
      parameters:
        - $ref: "#/components/parameters/Function"
        - $ref: "#/components/parameters/After"
        - name: through
          in: query
          required: true
          description: The value of `lastCall` from `/system/async-backlog`. Later calls are not canceled.
          schema: {type: integer, format: int64, minimum: 0}
      responses:
        "200":
          description: How many calls have been canceled.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/CanceledPage"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /system/async-results:
    get:
      operationId: listResults
      tags: [queues]
      summary: Follow the results of a function
      description: The calls are listed in the order in which they have ended. A call may be listed twice.
      parameters:
        - $ref: "#/components/parameters/Function"
        - name: after
          in: query
          description: |
            The value of `next` from the previous page, or 0 for all stored results. Without this parameter, the
            response has no calls, and its `next` is the position from which to follow new results.
          schema: {type: integer, format: int64, minimum: 0}
        - name: callIdPrefix
          in: query
          description: Lists only the calls whose `X-Call-Id` begins with this text, and adds `delayed` to the response.
          schema: {type: string}
      responses:
        "200":
          description: One page of results.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/ResultPage"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /system/async-backlog:
    get:
      operationId: getBacklog
      tags: [queues]
      summary: Count the unfinished calls and the dead letters of a function
      parameters:
        - $ref: "#/components/parameters/Function"
      responses:
        "200":
          description: The counts, and the positions that are needed to cancel or delete what was counted.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Backlog"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /system/async-store:
    get:
      operationId: getStoreStatus
      tags: [queues]
      summary: Find out why calls wait or are rejected
      responses:
        "200":
          description: The status of the store.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/StoreStatus"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /system/dead-letters:
    get:
      operationId: listDeadLetters
      tags: [dead letters]
      summary: List dead letters
      parameters:
        - $ref: "#/components/parameters/OptionalFunction"
        - $ref: "#/components/parameters/After"
        - $ref: "#/components/parameters/Limit"
      responses:
        "200":
          description: One page of dead letters without headers and bodies, beginning with the oldest.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/DeadLetterPage"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        5XX: {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: resendDeadLetters
      tags: [dead letters]
      summary: Queue one page of dead letters again
      parameters:
        - $ref: "#/components/parameters/OptionalFunction"
        - $ref: "#/components/parameters/After"
        - $ref: "#/components/parameters/Limit"
      responses:
        "200":
          description: How many dead letters have become new calls.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/ResentPage"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        5XX: {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: deleteDeadLetters
      tags: [dead letters]
      summary: Delete all dead letters of a function
      parameters:
        - $ref: "#/components/parameters/Function"
        - name: through
          in: query
          required: true
          description: The value of `lastDeadLetter` from `/system/async-backlog`. Later dead letters are kept.
          schema: {type: integer, format: int64, minimum: 0}
      responses:
        "200":
          description: How many dead letters have been deleted.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Deleted"}
        "400": {$ref: "#/components/responses/Invalid"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        5XX: {$ref: "#/components/responses/Unavailable"}

  /system/dead-letters/{id}:
    parameters:
      - $ref: "#/components/parameters/ID"
    get:
      operationId: getDeadLetter
      tags: [dead letters]
      summary: Get a dead letter
      responses:
        "200":
          description: The dead letter with its whole request.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/DeadLetter"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "404": {$ref: "#/components/responses/NotFound"}
        5XX: {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: resendDeadLetter
      tags: [dead letters]
      summary: Queue a dead letter again
      responses:
        "202":
          description: A new call has been stored, and the dead letter has been deleted.
          headers:
            Location: {$ref: "#/components/headers/Location"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        5XX: {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: deleteDeadLetter
      tags: [dead letters]
      summary: Delete a dead letter
      responses:
        "204":
          description: The dead letter has been deleted.
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        5XX: {$ref: "#/components/responses/Unavailable"}

components:
  securitySchemes:
    password: {type: http, scheme: basic, description: The user and the password of weir.}
    ownerKey:
      type: http
      scheme: basic
      description: |
        Any user, and a key from the annotation `weir/owner-keys` as the password. The request sees only the functions
        that list this key, and their calls. All others look as if they did not exist.
    bearerKey: {type: http, scheme: bearer, description: A key of the function.}
    headerKey: {type: apiKey, in: header, name: X-Api-Key, description: A key of the function.}

  parameters:
    Name:
      name: name
      in: path
      required: true
      description: The function, as `NAME` or `NAME.NAMESPACE`.
      schema: {type: string}
    ID:
      name: id
      in: path
      required: true
      description: The ID of a call, which is the last part of the `Location` header of its 202.
      schema: {type: string}
    Function:
      name: function
      in: query
      required: true
      description: The function, as `NAME` or `NAME.NAMESPACE`. It may have been deleted.
      schema: {type: string}
    OptionalFunction:
      name: function
      in: query
      description: The function, as `NAME` or `NAME.NAMESPACE`. Without this parameter, the request applies to all functions.
      schema: {type: string}
    After:
      name: after
      in: query
      description: The value of `next` from the previous page. Leave it out for the first page.
      schema: {type: integer, format: int64, minimum: 0}
    Limit:
      name: limit
      in: query
      description: The maximum number of entries in a page.
      schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
    CallID:
      name: X-Call-Id
      in: header
      description: Your own trace ID for the call. It gives no access to the result.
      schema: {type: string}
    CallbackURL:
      name: X-Callback-Url
      in: header
      description: The HTTP or HTTPS URL to which weir sends the result.
      schema: {type: string, maxLength: 2048}
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: |
        Within `WEIR_ASYNC_WINDOW`, a repeat of a request with the same key refers to the first call.
        Another request to the function with this key gets 422. The call's ID follows from the key, so make it random.
      schema: {type: string, maxLength: 255, pattern: "^[!-~]+$"}

  requestBodies:
    Call:
      description: The body for the function. `WEIR_ASYNC_MAX_BODY` limits its size.
      content:
        "*/*":
          schema: {type: string, format: binary}

  headers:
    Location:
      required: true
      description: The path at which the state of the call can be read.
      schema: {type: string, pattern: ^/async-call/}
    Error:
      required: true
      description: The error code, such as `not_found` or `queue_full`. Programs should read it instead of the body, whose text may change.
      schema: {type: string}

  responses:
    Accepted:
      description: The call has been stored.
      headers:
        Location: {$ref: "#/components/headers/Location"}
        X-Call-Id:
          required: true
          description: Your `X-Call-Id`, or a new UUID.
          schema: {type: string}
        X-Start-Time:
          required: true
          description: When the request arrived, in Unix nanoseconds.
          schema: {type: integer, format: int64}
        X-Weir-Duplicate:
          description: This header is set if an earlier call had the same `Idempotency-Key`.
          schema: {type: boolean}
    Invalid:
      description: A parameter, a header or the body is invalid, or the callback URL is not allowed.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    Unauthorized:
      description: The password or the function's key is missing or wrong.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    Forbidden:
      description: A page of another origin has sent the request, an owner's key is not enough, the caller has no key for the function that receives the callback, or a stranger has named a private path, or a function as the receiver.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    NotFound:
      description: The function, call or dead letter does not exist, or the result has expired.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    TooSlow:
      description: The body took too long to arrive.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    Conflict:
      description: The call to cancel has already ended, or the dead letter to resend is damaged.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    TooLarge:
      description: The body or the headers of the call are too large.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    KeyReused:
      description: The `Idempotency-Key` belongs to a request with another method, path, body or credentials. The call was not stored.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
    Unavailable:
      description: With 503, weir has no store, or the store is full or does not respond. With 500, weir's log has the cause.
      content: {text/plain: {schema: {type: string}}}
      headers:
        X-Weir-Error: {$ref: "#/components/headers/Error"}
        Retry-After:
          description: The number of seconds after which to try again, if that can help.
          schema: {type: integer}

  callbacks:
    Result:
      "{$request.header.X-Callback-Url}":
        post:
          summary: Receive the result of a call
          description: The request has the headers and the body of the function's last response. A canceled call has no callback.
          security: []
          parameters:
            - name: X-Call-Id
              in: header
              required: true
              description: The `X-Call-Id` of the call.
              schema: {type: string}
            - name: X-Function-Name
              in: header
              required: true
              description: The name of the function.
              schema: {type: string}
            - name: X-Function-Namespace
              in: header
              required: true
              description: The namespace of the function.
              schema: {type: string}
            - name: X-Function-Status
              in: header
              required: true
              description: The status of the function's response, or 504 if there was none.
              schema: {type: integer}
            - name: X-Duration-Seconds
              in: header
              required: true
              description: The duration of the last attempt.
              schema: {type: number}
            - name: X-Retry
              in: header
              required: true
              description: The number of retries of the call.
              schema: {type: integer}
            - name: X-Retry-Max
              in: header
              required: true
              description: The maximum number of attempts.
              schema: {type: integer}
            - name: X-Weir-State
              in: header
              required: true
              description: The final state of the call, which is `succeeded`, `failed` or `dead`.
              schema: {type: string}
            - name: X-Weir-Reason
              in: header
              description: Why the call has not succeeded.
              schema: {type: string}
            - name: X-Weir-Callbacks
              in: header
              required: true
              description: The position of this callback in a chain of callbacks, beginning with 1.
              schema: {type: integer}
          requestBody:
            content:
              "*/*":
                schema: {type: string, format: binary}
          responses:
            2XX:
              description: The callback has been delivered.
            default:
              description: weir tries again after 408, 429 or 5xx, and gives up after any other status.

  schemas:
    State:
      type: string
      enum: [queued, running, retrying, succeeded, failed, dead]
      description: |
        The last three states are final. A `failed` call was canceled, or got a status that is not retried.
        A `dead` call has used up its attempts, or has expired.

    Call:
      description: A call and its current state.
      type: object
      required: [id, callId, function, state, attempts]
      properties:
        id:
          type: string
          description: The ID of the call. It gives access to the result.
        callId:
          type: string
          description: The `X-Call-Id` of the call.
        function:
          type: string
          description: The function, as `NAME.NAMESPACE`.
        state: {$ref: "#/components/schemas/State"}
        reason:
          type: string
          description: Why the call waits, or why it has not succeeded.
        stderr:
          type: string
          description: Up to 2 KiB from the end of a failed attempt's standard error. Only dead letters and `/system/async-results` have it.
        code:
          type: integer
          description: The HTTP status of the last response.
        attempts:
          type: integer
          description: The number of finished attempts.
        maxAttempts:
          type: integer
          description: The maximum number of attempts.
        accepted:
          type: string
          format: date-time
          description: When weir accepted the call.
        started:
          type: string
          format: date-time
          description: When the last attempt began.
        ended:
          type: string
          format: date-time
          description: When the last attempt ended, or when the call was canceled or expired.
        next:
          type: string
          format: date-time
          description: The earliest time of the next attempt.
        seconds:
          type: number
          description: The duration of the last attempt.
        result: {$ref: "#/components/schemas/Result"}
        callback: {$ref: "#/components/schemas/Callback"}
        resent:
          type: string
          description: The ID of the dead letter that was resent as this call.
        progress: {$ref: "#/components/schemas/Progress"}

    Progress:
      description: The latest report of the running attempt.
      type: object
      required: [text, ageSeconds]
      properties:
        text:
          type: string
          description: The handler's text, of at most 200 bytes. Escape it before you put it into a page.
        ageSeconds:
          type: number
          description: How long ago the handler has sent it.

    Result:
      description: The stored part of the function's last response.
      type: object
      required: [size]
      properties:
        contentType:
          type: string
          description: The `Content-Type` of the response.
        contentEncoding:
          type: string
          description: The `Content-Encoding` of the response.
        body:
          type: string
          format: byte
          description: The whole body in base64. It is missing if it exceeds `WEIR_ASYNC_RESULT_SIZE`.
        size:
          type: integer
          format: int64
          description: The size of the complete body in bytes.
        cut:
          type: boolean
          description: This is true if the body was too large to be stored.
        cutByNats:
          type: boolean
          description: This is true if the body did not fit into `max_payload` of the NATS servers.

    Callback:
      description: The state of the callback. It appears once the call has ended.
      type: object
      required: [url, state, attempts]
      properties:
        url:
          type: string
          description: The callback URL without its query.
        state: {$ref: "#/components/schemas/State"}
        code:
          type: integer
          description: The HTTP status of the receiver's last response.
        attempts:
          type: integer
          description: The number of attempts to send the callback.
        next:
          type: string
          format: date-time
          description: The earliest time of the next attempt.
        reason:
          type: string
          description: Why the callback waits or has failed.
        call:
          type: string
          description: |
            The ID of the new call, if the callback went to one of weir's own functions. If the first function has
            `weir/owner-keys` and the receiver has `weir/keys`, only a request with a key of the receiver or the password gets it.
        deadLetter:
          type: string
          description: The ID of the dead letter that a failed callback has become.
        cut:
          type: string
          description: Which part of the response the receiver has not got. Only a call that an older weir has run can have it.

    DeadLetter:
      description: A call or a callback that has failed, together with its request.
      allOf:
        - $ref: "#/components/schemas/Call"
        - type: object
          required: [number, bodySize]
          properties:
            number:
              type: integer
              format: int64
              description: The position among the dead letters.
            method:
              type: string
              description: The method of the request.
            path:
              type: string
              description: The path and query of the request.
            host:
              type: string
              description: The `Host` of the request.
            callbackOf:
              type: string
              description: The ID of the call if this is its callback. `path` is then the URL of the receiver, without its query.
            callbackUrl:
              type: string
              description: The callback URL without its query.
            header:
              type: object
              additionalProperties: {type: array, items: {type: string}}
              description: The headers of the request. Cookies, Authorization and X-Api-Key are hidden.
            body:
              type: string
              format: byte
              description: The body of the request in base64, or the stored data if the dead letter is damaged.
            bodySize:
              type: integer
              format: int64
              description: The size of the body in bytes.

    RequestPreview:
      description: The beginning of a call's request.
      type: object
      required: [method, path, size]
      properties:
        method:
          type: string
          description: The method of the request.
        path:
          type: string
          description: The path and query of the request.
        body:
          type: string
          format: byte
          description: The first KiB of the body in base64.
        stderr:
          type: string
          description: Up to 2 KiB from the end of the standard error of the call's last attempt, if that has failed.
        size:
          type: integer
          format: int64
          description: The size of the complete body in bytes.

    CallPage:
      description: A page of unfinished calls.
      type: object
      required: [calls]
      properties:
        calls:
          type: array
          items: {$ref: "#/components/schemas/Call"}
          description: The calls, without results.
        next:
          type: integer
          format: int64
          description: The value of `after` for the next page. It is missing on the last page.

    ResultPage:
      description: A page of calls that have ended.
      type: object
      required: [calls, next]
      properties:
        calls:
          type: array
          items: {$ref: "#/components/schemas/Call"}
          description: The calls, with their results.
        delayed:
          type: array
          items: {$ref: "#/components/schemas/Call"}
          description: The calls that have begun to wait for a retry, if `callIdPrefix` was given.
        next:
          type: integer
          format: int64
          description: The value of `after` for the next request.
        more:
          type: boolean
          description: This is true if the next page can be read at once. Otherwise, wait before you ask again.

    CanceledPage:
      description: The outcome of one request to cancel all calls.
      type: object
      required: [canceled]
      properties:
        canceled:
          type: integer
          description: The number of calls that this request has canceled.
        unreadable:
          type: integer
          description: The number of calls that stay, because they are damaged or were stored by a newer weir.
        next:
          type: integer
          format: int64
          description: The value of `after` for the next page. It is missing on the last page.

    DeadLetterPage:
      description: A page of dead letters.
      type: object
      required: [deadLetters]
      properties:
        deadLetters:
          type: array
          items: {$ref: "#/components/schemas/DeadLetter"}
          description: The dead letters.
        next:
          type: integer
          format: int64
          description: The value of `after` for the next page. It is missing on the last page.

    ResentPage:
      description: The outcome of resending a page of dead letters.
      type: object
      required: [resent]
      properties:
        resent:
          type: integer
          description: The number of dead letters that have become new calls.
        failed:
          type: object
          additionalProperties: {type: string}
          description: Why the others were not resent, by their ID.
        next:
          type: integer
          format: int64
          description: The value of `after` for the next page. It is missing on the last page.

    Deleted:
      description: The outcome of deleting dead letters.
      type: object
      required: [deleted]
      properties:
        deleted:
          type: integer
          description: The number of deleted dead letters.

    Backlog:
      description: What a function has in the store.
      type: object
      required: [calls, lastCall, deadLetters, lastDeadLetter]
      properties:
        calls:
          type: integer
          description: The number of unfinished calls.
        lastCall:
          type: integer
          format: int64
          description: The value of `through` that cancels these calls.
        deadLetters:
          type: integer
          description: The number of dead letters.
        lastDeadLetter:
          type: integer
          format: int64
          description: The value of `through` that deletes these dead letters.

    StoreStatus:
      description: The status of the store as a whole.
      type: object
      required: [callbacks, notices, maxAgeSeconds, resultSeconds]
      properties:
        callbacks:
          type: integer
          description: The number of callbacks that wait or are being sent.
        notices:
          type: array
          items: {$ref: "#/components/schemas/Notice"}
          description: The reasons why calls wait or are rejected.
        maxAgeSeconds:
          type: number
          description: How long a call may wait (`WEIR_ASYNC_MAX_AGE`).
        resultSeconds:
          type: number
          description: How long a result is kept (`WEIR_ASYNC_RESULT_TIME`).

    Notice:
      description: A reason why calls wait or are rejected.
      type: object
      required: [kind, text]
      properties:
        kind:
          type: string
          description: The kinds are `missing-function`, `callbacks`, `full-queue`, `full-dead-letters`, `many-retries` and `full-disk`.
        function:
          type: string
          description: The function as `NAME.NAMESPACE`, if the notice is about a single one.
        text:
          type: string
          description: What has happened, and what to do about it.
