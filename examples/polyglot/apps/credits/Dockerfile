FROM python:3.15-slim
WORKDIR /app
COPY . .
RUN sh build.sh
USER 65532:65532
CMD [".venv/bin/python", "main.py"]
