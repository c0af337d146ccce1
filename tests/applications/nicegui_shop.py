"""A NiceGUI application. Usage, in NiceGUI's virtual environment: ``python nicegui_shop.py HOST PORT``"""

import sys

from nicegui import app, ui


@ui.page("/")
def home():
    ui.label("Shop")
    ui.button("Buy", on_click=lambda: ui.notify("Thank you"))


@app.get("/healthz")
def health():
    return "ok"


ui.run(host=sys.argv[1], port=int(sys.argv[2]), reload=False, show=False, show_welcome_message=False)
