"""The reference site's second application: an ASGI application for uvicorn that echoes WebSocket messages."""


async def app(scope, receive, send) -> None:
    """Answer an HTTP request with the client's address and the scheme, or echo a WebSocket's messages."""
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        body = f"api for {scope['client'][0]} over {scope['scheme']}\n"
        await send({"type": "http.response.body", "body": body.encode()})
    elif scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        while (event := await receive())["type"] == "websocket.receive":
            await send({"type": "websocket.send", "text": event["text"]})
