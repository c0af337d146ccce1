FROM python:3.11-slim-bookworm
RUN pip install django==5.2.20 gunicorn==27.0.1 simple-websocket==1.1.0 whitenoise==6.12.0
WORKDIR /app
COPY shop.py ./
