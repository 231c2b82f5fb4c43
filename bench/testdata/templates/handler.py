"""The function of the case templates. The template has read the request before."""


def handle(event: object, context: object) -> dict[str, object]:
    return {"headers": {"Content-Type": "text/plain"}, "body": "hello\n"}
