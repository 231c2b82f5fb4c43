package contract

// LogType is the media type of a response of /system/logs.
const LogType = "application/x-ndjson"

// LogEnd starts the last message of a response of /system/logs that an error ends. The message has no instance.
const LogEnd = "weir: the log ends here: "
