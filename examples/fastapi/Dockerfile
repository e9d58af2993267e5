FROM python:3.15-slim
WORKDIR /app
COPY requirements.txt leasewarden-*.whl ./
RUN python3 -m pip install --no-cache-dir --requirement requirements.txt leasewarden-*.whl
COPY app.py ./
USER 65532:65532
# The example writes its files to the working directory, so this user needs a writable one.
WORKDIR /tmp
# Keep the brackets. Without them, a shell starts your program, and may not pass SIGTERM on.
CMD ["uvicorn", "app:app", "--app-dir", "/app", "--host", "0.0.0.0"]
